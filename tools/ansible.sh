#!/bin/sh
# Builds the Ansible collection into dist/ and checks it with Ansible's own tools.
set -eu
cd "$(dirname "$0")/.."
home=$VENV/ansible
[ "$home/bin/ansible-lint" -nt tests/e2e/ansible/requirements.txt ] || {
    "$VENV/bin/python" -m venv --clear "$home"
    "$home/bin/pip" install -q --disable-pip-version-check --require-hashes -r tests/e2e/ansible/requirements.txt
    touch "$home/bin/ansible-lint"
}
PATH=$home/bin:$PATH
version=$("$VENV/bin/python" -m tools.version --semver)
work=$(mktemp -d); trap 'rm -rf "$work"' EXIT
export ANSIBLE_HOME="$work/.ansible" ANSIBLE_COLLECTIONS_PATH="$work" PYTHONWARNINGS=ignore LC_ALL=C.UTF-8
collection=$work/ansible_collections/hasys/cluster
mkdir -p dist "${collection%/*}"
cp -r ansible "$collection"
sed -i "s/^version: .*/version: $version/" "$collection/galaxy.yml"
rm -f dist/hasys-cluster-*.tar.gz
ansible-galaxy collection build --force --output-path dist "$collection" >/dev/null

# 'ansible-test sanity' downloads its own pip, so run only its module validation. The modules are under Apache-2.0, so
# ignore the finding about the GPL.
checks=$("$home/bin/python" -c 'import ansible_test; print(*ansible_test.__path__)')/_util/controller/sanity/validate-modules
(cd "$collection" && PYTHONPATH="$work:$checks" "$home/bin/python" "$checks/validate.py" --format plain \
    --collection ansible_collections/hasys/cluster --collection-version "$version" plugins/modules) >"$work/findings" ||
    [ $? = 3 ]  # The status for findings. Any other means that the validation did not complete.
if grep -v missing-gplv3-license "$work/findings" >&2; then exit 1; fi
(cd "$collection" && ansible-lint --offline --strict -q --nocolor)
(cd "$work" && "$VENV/bin/mypy" --strict --config-file= --explicit-package-bases --ignore-missing-imports --allow-subclassing-any \
    ansible_collections/hasys/cluster/plugins)
ls dist/hasys-cluster-*.tar.gz
