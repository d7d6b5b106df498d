name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    # The tests need root on Debian 12, with namespaces, a writable cgroup v2 hierarchy, loop devices and /dev/fuse.
    # No hosted runner has Debian, so they run in a privileged container on the runner's disposable virtual machine.
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # The upgrade tests run earlier commits.
          persist-credentials: false

      - name: Load the kernel modules, which the container cannot do
        run: sudo modprobe --all bridge veth nf_tables nf_conntrack loop fuse overlay xfs btrfs

      # The tests run in a copy of the checkout that root owns, because Git refuses the repository of another user.
      - name: Run .ci/run
        run: |
          docker run --rm --init --privileged --cgroupns=host \
            --volume /sys/fs/cgroup:/sys/fs/cgroup --volume /dev:/dev --volume /tmp --volume /var/tmp \
            --volume "$PWD:/checkout:ro" --env LANG=C.UTF-8 debian:12 \
            sh -ec 'cp -R /checkout /hasys && exec /hasys/.ci/run'
