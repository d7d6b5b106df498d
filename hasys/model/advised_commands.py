"""Recognize the shell commands in a message, and quote their arguments, so that users can paste them."""

import re

_PROGRAMS = (
    "apt apt-get chgrp chmod chown cp dnf docker drbdadm find firewall-cmd groupadd groupmod ip iptables journalctl ln "
    "mariadb mkdir modprobe mount mv mysql netsh nft pip restorecon rm rsync runuser scp semanage setsebool ssh sudo "
    "sysctl systemctl ufw umount useradd usermod yum zypper"
)
_VERBS = (
    r"(?:can|cannot|could|did|will|would|may|must|found|now|then|first|never|also|only|daily|already|"
    r"(?!status|events|logs|docs|access)\w+s)"
)
"""The words that show "hasys" to be the subject of a sentence."""
_PROGRAM = rf"(?:hasys (?!{_VERBS}\b)(?=[a-z-])|(?:{'|'.join(_PROGRAMS.split())}) (?=[!-~]))"
_COMMAND = (
    r"(?<![A-Za-z0-9])'(?P<quoted>[A-Za-z/][^'\s]* (?!=)(?:(?!: )[^'\n])*)'"  # ": " marks a sentence in YAML.
    r"|(?:\brun: |실행하십시오: )(?P<announced>[A-Za-z/].*)"
    rf"|(?:^\s*|[:.#$] +|\brun )(?P<bare>{_PROGRAM}.*?)(?= 명령| 문서를| 다음에|$)"
)


def find_commands(text: str) -> list[tuple[int, int]]:
    """Return the start and the end of each command. One that is not in single quotes extends to the end of its line."""
    return [match.span(match.lastgroup or 0) for match in re.finditer(_COMMAND, text, re.MULTILINE)]


def shell_word(value: object) -> str:
    """Quote a value for a shell if necessary. Unlike ``shlex.quote``, this suits a command shown in single quotes."""
    text = str(value)
    if re.fullmatch(r"[\w@%+=:,./-]+", text):
        return text
    # A backslash stays single where it can, so that a Windows path remains valid. "!" expands even in double quotes.
    return '"' + re.sub(r'(["$`]|\\(?=["$`\\!]|$))', r"\\\1", text).replace("!", '"\\!"') + '"'
