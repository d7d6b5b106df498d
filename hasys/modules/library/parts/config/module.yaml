name: config
version: "1"
title: {en: Configuration, ko: 설정}
parameters:
  - name: config-folder
    type: directory
    when: {data: directory}
    title: {en: Configuration directory, ko: 설정 디렉터리}
  - name: config
    type: choice
    of: [replicated, local]
    default: replicated
    when: {data: directory}
    advanced: true
    # An instance of a template unit shares the directory with the other instances. PostgreSQL has one for each.
    find: [sh, -c, 'case $0 in postgresql@*) ;; *@*) echo local ;; esac; test -d "$1" || echo local', <unit>, <config-folder>]
    title: {en: "Whether the configuration directory is replicated or local to each server", ko: "설정 디렉터리를 복제할지(replicated), 노드마다 따로 둘지(local) 여부"}
  - name: config-exclude
    type: list
    optional: true
    when: {config: replicated}
    title: {en: "Files in the configuration directory that stay local to each server, separated by commas", ko: "설정 디렉터리에서 노드마다 따로 둘 파일(쉼표로 구분)"}
