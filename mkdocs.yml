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
  - Guides:
      - Start:
          - guides/how-it-works.md
          - guides/plan.md
          - guides/install.md
          - guides/protect-a-service.md
      - Protect services:
          - guides/mariadb.md
          - guides/postgresql.md
          - guides/postgresql-backup.md
          - guides/databases.md
          - guides/web-and-file-servers.md
          - guides/vms-and-containers.md
          - guides/own-program.md
      - Operate:
          - guides/daily-operation.md
          - guides/change-settings.md
          - guides/test-failover.md
          - guides/maintenance.md
          - guides/servers.md
          - guides/alerts.md
          - guides/backup.md
          - guides/web-manager.md
          - guides/users.md
      - Recover:
          - guides/service-down.md
          - guides/not-redundant.md
          - guides/split-brain.md
          - guides/restore.md
      - Choose a layout:
          - guides/two-servers.md
          - guides/disaster-recovery.md
          - guides/storage.md
          - guides/networks.md
          - guides/load-balancing.md
          - guides/platforms.md
      - Migrate:
          - guides/migrate-from-hasys-v5.md
          - guides/migrate-from-keepalived.md
          - guides/migrate-from-patroni.md
  - Advanced:
      - advanced/README.md
      - Clusters:
          - advanced/acceptance-test.md
          - advanced/members.md
          - advanced/arbiter.md
          - advanced/shared-witness.md
          - advanced/quorum-override.md
          - advanced/cluster-restore.md
          - advanced/upgrade-and-rollback.md
          - advanced/fence-agents.md
          - advanced/large-clusters.md
          - advanced/etcd.md
      - Services:
          - advanced/group-placement.md
          - advanced/dns-names.md
          - advanced/bgp.md
          - advanced/ocf.md
          - advanced/ocf-promotable.md
          - advanced/write-a-module.md
      - PostgreSQL:
          - advanced/postgresql-replication.md
          - advanced/postgresql-layouts.md
          - advanced/postgresql-pooler.md
          - advanced/postgresql-slots.md
      - Security:
          - advanced/access-control.md
          - advanced/certificates.md
          - advanced/manager-https.md
          - advanced/selinux.md
      - Other systems:
          - advanced/monitoring.md
          - advanced/ansible.md
          - advanced/windows.md
  - Concepts:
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
          - reference/tested.md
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
          - reference/protect.md
          - reference/readiness.md
          - reference/planned-work.md
          - reference/two-node-policies.md
          - reference/network-behavior.md
          - reference/load-balancing.md
          - reference/postgresql-backup.md
          - reference/migration.md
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
          - development/architecture/holding.md
          - development/architecture/writes.md
          - development/architecture/leases.md
          - development/architecture/fencing.md
          - development/architecture/pairs.md
          - development/architecture/recovery.md
          - development/architecture/consensus.md
          - development/architecture/placement.md
          - development/architecture/addresses.md
          - development/architecture/farms.md
          - development/architecture/replicas.md
          - development/architecture/directories.md
          - development/architecture/directory-mechanisms.md
          - development/architecture/backups.md
          - development/architecture/protect.md
          - development/architecture/comparison.md
          - development/architecture/adoption.md
          - development/architecture/access.md
          - development/architecture/processes.md
          - development/architecture/upgrades.md
          - development/architecture/platforms.md
          - development/architecture/interfaces.md
          - development/architecture/apply.md
          - development/architecture/power-loss.md
          - development/architecture/replicated-write.md
          - development/architecture/postgresql-rewind.md
          - development/architecture/postgresql-slots.md
      - development/testing.md
      - development/lab.md
      - development/features.md
      - development/matrix.md
      - development/threats.md
      - development/releasing.md
      - development/benchmarks.md
  - 한국어:
      - ko/README.md
      - 시작하기:
          - ko/how-it-works.md
          - ko/plan.md
          - ko/install.md
          - ko/protect-a-service.md
      - 서비스 이중화:
          - ko/mariadb.md
          - ko/postgresql.md
          - ko/postgresql-backup.md
          - ko/databases.md
          - ko/web-and-file-servers.md
          - ko/vms-and-containers.md
          - ko/own-program.md
      - 운영:
          - ko/daily-operation.md
          - ko/change-settings.md
          - ko/test-failover.md
          - ko/maintenance.md
          - ko/servers.md
          - ko/alerts.md
          - ko/backup.md
          - ko/web-manager.md
          - ko/users.md
      - 복구:
          - ko/service-down.md
          - ko/not-redundant.md
          - ko/split-brain.md
          - ko/restore.md
      - 구성 방식:
          - ko/two-servers.md
          - ko/disaster-recovery.md
          - ko/storage.md
          - ko/networks.md
          - ko/load-balancing.md
          - ko/platforms.md
      - 다른 제품에서 이전:
          - ko/migrate-from-hasys-v5.md
          - ko/migrate-from-keepalived.md
          - ko/migrate-from-patroni.md
