# The manual's site, which is also the web manager's online help. `make docs` builds both.
# The site must work without internet access: add no web fonts, no repo_url and no plugin that loads from another host.
site_name: hasys manual
site_dir: out/site
use_directory_urls: false          # The links then work below any path, and in a directory without a web server.
strict: true
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
not_in_nav: development/decisions/0*.md   # Their own table of contents lists them.
hooks: [tools/manual/hooks.py]

theme:
  name: material
  custom_dir: tools/manual/theme
  font: false
  favicon: assets/mark.svg
  icon: {logo: material/book-open-variant}
  features:
    - content.code.copy
    - navigation.footer
    - navigation.indexes
    - navigation.prune
    - navigation.tabs
    - search.highlight
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      primary: custom
      accent: custom
      toggle: {icon: material/weather-night, name: Switch to dark mode}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: custom
      accent: custom
      toggle: {icon: material/weather-sunny, name: Switch to light mode}
extra_css: [assets/stylesheets/manual.css]

markdown_extensions:
  - pymdownx.highlight
  - pymdownx.superfences
  - sane_lists
  - toc: {permalink: true, toc_depth: 3}

plugins:
  - search                         # It adds the search box. The hooks replace its index and its worker.

nav:
  - Home:
      - README.md
      - project/CHANGELOG.md
      - project/SECURITY.md
  - Tutorial:
      - tutorial/demo.md
      - tutorial/first-cluster.md
      - tutorial/first-database.md
  - Guides:
      - Set up a cluster:
          - guides/install.md
          - guides/older-systems.md
          - guides/members.md
          - guides/shared-witness.md
          - guides/windows.md
          - guides/two-nodes.md
          - guides/gateway.md
          - guides/arbiter.md
          - guides/two-nodes-changes.md
          - guides/two-nodes-replace.md
          - guides/failure-detection.md
          - guides/switchover-clients.md
          - guides/fastest-failover.md
          - guides/fencing.md
          - guides/networks.md
          - guides/selinux.md
          - guides/bgp.md
          - guides/waiting-clients.md
          - guides/etcd.md
          - guides/large-clusters.md
          - guides/ansible.md
          - guides/migration.md
          - guides/migrate-from-keepalived.md
          - guides/migrate-from-pacemaker.md
          - guides/migrate-from-patroni.md
          - guides/migrate-from-safekit.md
          - guides/migrate-from-hasys-v5.md
          - guides/uninstall.md
      - Protect services and data:
          - guides/protect-a-service.md
          - guides/scheduled-jobs.md
          - guides/postgresql.md
          - guides/postgresql-configuration.md
          - guides/postgresql-replication.md
          - guides/postgresql-slots.md
          - guides/postgresql-pooler.md
          - guides/postgresql-backup.md
          - guides/postgresql-restore.md
          - guides/postgresql-upgrade.md
          - guides/postgresql-layouts.md
          - guides/postgresql-two-nodes.md
          - guides/kvm.md
          - guides/ocf.md
          - guides/ocf-promotable.md
          - guides/windows-applications.md
          - guides/red-hat.md
          - guides/directories.md
          - guides/drbd.md
          - guides/shared-disk.md
          - guides/manifests.md
          - guides/ocf-agents.md
          - guides/write-a-module.md
          - guides/monitors.md
          - guides/failover-policies.md
          - guides/group-dependencies.md
          - guides/group-placement.md
          - guides/differences.md
          - guides/drills.md
      - Direct clients to a service:
          - guides/farms.md
          - guides/load-balancing.md
          - guides/external-load-balancers.md
          - guides/dns-names.md
          - guides/netbios-names.md
      - Operate a cluster:
          - guides/daily-operation.md
          - guides/console-menu.md
          - guides/maintenance.md
          - guides/upgrade.md
          - guides/data-restore.md
          - guides/data-backup.md
          - guides/backup.md
          - guides/certificates.md
          - guides/access-control.md
          - guides/monitoring.md
          - guides/nagios.md
      - Recover from a failure:
          - guides/troubleshooting.md
          - guides/quorum-loss.md
          - guides/disaster-recovery.md
          - guides/rebuild-a-replica.md
          - guides/quarantine.md
      - Use the web manager:
          - guides/web-manager.md
          - guides/manager-services.md
          - guides/notifications.md
          - guides/manager-access.md
          - guides/manager-tasks.md
          - guides/manager-recovery.md
          - guides/manager-alerts.md
          - guides/manager-picture.md
          - guides/manager-history.md
          - guides/manager-https.md
          - guides/manager-servers.md
          - guides/manager-accounts.md
          - guides/manager-high-availability.md
          - guides/single-sign-on.md
  - Concepts:
      - concepts/how-it-works.md
      - concepts/choosing.md
      - concepts/guarantees.md
      - concepts/data-safety.md
      - concepts/security.md
      - concepts/comparison.md
      - concepts/glossary.md
  - Reference:
      - reference/README.md
      - Configuration:
          - reference/manifests.md
          - reference/resources.md
          - reference/modules.md
          - reference/settings.md
          - reference/platforms.md
          - reference/packages.md
          - reference/ports.md
          - reference/access.md
      - Interfaces:
          - reference/commands.md
          - reference/command-line.md
          - reference/json.md
          - reference/api.md
          - reference/rpcs.md
          - reference/events.md
          - reference/metrics.md
          - reference/manager.md
      - Behavior:
          - reference/directories.md
          - reference/generated-units.md
          - reference/postgresql-settings.md
          - reference/pacemaker.md
          - reference/import-rate.md
          - reference/patroni.md
          - reference/sites.md
          - reference/placement.md
          - reference/decisions.md
          - reference/rights.md
          - reference/limits.md
          - reference/levels.md
  - Development:
      - development/README.md
      - project/CONTRIBUTING.md
      - Architecture:
          - development/architecture/README.md
          - development/architecture/apply.md
          - development/architecture/power-loss.md
          - development/architecture/replicated-write.md
          - development/architecture/postgresql-rewind.md
          - development/architecture/postgresql-slots.md
          - development/architecture/directories.md
          - development/architecture/farms.md
          - development/architecture/comparison.md
      - development/testing.md
      - development/lab.md
      - development/features.md
      - development/matrix.md
      - development/threats.md
      - development/releasing.md
      - development/benchmarks.md
      - development/decisions/README.md
  - 한국어:
      - ko/README.md
      - ko/first-cluster.md
      - ko/first-database.md
      - ko/daily-operation.md
      - ko/data-backup.md
      - ko/troubleshooting.md
      - ko/data-restore.md
      - ko/disaster-recovery.md
      - ko/web-manager.md
      - ko/manager-high-availability.md
      - ko/manager-services.md
      - ko/manager-accounts.md
      - ko/manager-picture.md
      - ko/manager-access.md
      - ko/manager-tasks.md
      - ko/manager-recovery.md
      - ko/manager-servers.md
      - ko/manager-alerts.md
      - ko/manager-history.md
      - ko/notifications.md
