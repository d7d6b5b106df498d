"""Explain why a keepalived setting is not translated and what replaces it. Names follow keepalived.conf(5)."""

from __future__ import annotations

import re
from difflib import get_close_matches

from hasys.importing.keepalived.parser import ConfigEntry

SECRET_SETTINGS = ("auth_pass", "key")
"""The settings whose values must never appear in the output."""
_PLACEHOLDER = re.compile(r"\{\{|\{%|\$\{?\w|<[A-Za-z_]+>|__[A-Z]\w*__")

_NAMES_BY_REASON = {
    "VRRP is not spoken: nothing to set": """
        virtual_router_id version mcast_src_ip mcast_dst_ip track_src_ip vrf native_ipv6 accept no_accept strict_mode
        skip_check_adv_addr lower_prio_no_advert higher_prio_send_advert down_timer_adverts owner_ignore_adverts
        check_unicast_src unicast_ttl unicast_fault_no_peer old_unicast_checksum kernel_rx_buf_size debug
        timer_expired_backup thread_timer_expired v3_checksum_as_v2 no_virtual_ipaddress vrrp_strict vrrp_version
        vrrp_skip_check_adv_addr vrrp_mcast_group4 vrrp_mcast_group6 vrrp_iptables vrrp_ipsets""",
    "the cluster's profile says how soon a lost node is noticed: 'hasys init --profile'": "advert_int",
    "members know each other by certificates": "authentication auth_hmac",
    "the members' addresses are in node.yaml: 'hasys init --node NAME=ADDRESS' writes it":
        "unicast_peer unicast_src_ip",
    "addresses are announced at the start and again at each spec.announceInterval": """
        garp_master_delay garp_master_repeat garp_master_refresh garp_master_refresh_repeat garp_lower_prio_delay
        garp_lower_prio_repeat garp_extra_if vmac_garp_intvl garp_group vrrp_garp_master_delay vrrp_garp_master_repeat
        vrrp_garp_master_refresh vrrp_garp_master_refresh_repeat vrrp_garp_lower_prio_delay vrrp_garp_lower_prio_repeat
        vrrp_garp_interval vrrp_gna_interval vrrp_garp_extra_if""",
    "addresses stand on the interface itself, and clients are told by ARP where they are":
        "use_vmac use_vmac_addr vmac_xmit_base use_ipvlan",
    "a matter of sysctl: net.ipv4.conf.all.promote_secondaries": "promote_secondaries",
    "the interfaces of a group's addresses are watched by themselves":
        "linkbeat_interfaces linkbeat_use_polling interface_up_down_delays",
    "it stays on the machine whoever serves: a matter of the machine's own network settings":
        "static_ipaddress static_routes static_rules track_group",
    "events tell of it: 'hasys events -f'": """
        smtp_alert smtp_alert_vrrp smtp_alert_checker notification_email notification_email_from smtp_server
        smtp_helo_name smtp_connect_timeout no_email_faults notify_priority_changes notify_fifo notify_fifo_script
        vrrp_notify_fifo vrrp_notify_fifo_script""",
    "when the group stops in order, the undo of its notify script runs": "notify_stop",
    "when a fault ends the group on its node, the undo of its notify script runs if it still can": "notify_fault",
    "when the group is deleted, the undo of its notify script runs": "notify_deleted",
    "two nodes never serve at once": "notify_master_rx_lower_pri",
    "no instance of this file has its address": "virtual_server virtual_server_group",
    "with scheduler: mh each node finds the same server, and nothing is synchronised":
        "lvs_sync_daemon lvs_sync_daemon_interface lvs_flush lvs_flush_onstop",
    "when no server is well, clients get no answer": "sorry_server sorry_server_inhibit sorry_server_lvs_method",
    "the group stays while servers are left out: a Monitor can move it": "quorum hysteresis quorum_up quorum_down",
    "events tell of it: ServerLeftOut and ServerTakenIn": "notify_up notify_down",
    "each server is looked at where the group runs, always after the same time":
        "alpha omega ha_suspend warmup inhibit_on_failure delay_before_retry",
    "a script as a check can ask for it": "virtualhost digest connect_ip bindto bind_if bind_port misc_dynamic",
    "a LoadBalancer has no such setting": """
        uthreshold lthreshold persistence_granularity persistence_engine ops net_mask nat_mask ip_family hashed flag-1
        flag-2 flag-3 sh-port sh-fallback mh-port mh-fallback""",
    "BFD is not spoken: a Monitor 'ping' asks an address": "track_bfd bfd_instance",
    "a Monitor 'script' can read the file, with minimum or maximum": "track_file vrrp_track_file",
    "no instance tracks it: keepalived does not look either": "vrrp_script vrrp_track_process",
    "a Monitor waits for as many bad looks as its 'failures' says": "delay fork_delay terminate_delay",
    "a Monitor compares the whole command line with a pattern": "param_match",
    "one good look ends a failure": "rise",
    "a node counts as well until a look has failed": "init_fail",
    "a failed monitor moves the whole group": "sync_group_tracking_weight global_tracking",
    "write it to commonStart in node.yaml": "startup_script startup_script_timeout",
    "write it to commonStop in node.yaml": "shutdown_script shutdown_script_timeout",
    "settings of keepalived itself": "global_defs",
}  # fmt: skip
_REASON_BY_NAME = {name: reason for reason, names in _NAMES_BY_REASON.items() for name in names.split()}
"""The reason for each setting, in whatever block it appears. A setting without a reason inherits that of its block."""
_TRANSLATED_NAMES = """
    state priority interface nopreempt preempt preempt_delay dont_track_primary group vrrp_instance vrrp_sync_group
    virtual_ipaddress virtual_ipaddress_excluded virtual_routes virtual_rules notify notify_master notify_backup
    track_script track_interface track_process script interval timeout weight fall user real_server lb_algo lvs_sched
    lb_kind lvs_method protocol persistence_timeout delay_loop retry nb_get_retry connect_timeout connect_port url path
    status_code misc_path misc_timeout TCP_CHECK HTTP_GET SSL_GET SMTP_CHECK MISC_CHECK"""
"""The settings that are translated. They are listed here only so that their names are recognized."""
_KNOWN_NAMES = frozenset(_TRANSLATED_NAMES.split()) | _REASON_BY_NAME.keys()


def block_reason(block: ConfigEntry) -> str:
    """Return the reason that applies to everything in a block, or "" if there is none."""
    return _REASON_BY_NAME.get(block.name, "")


def placeholder_reason(entry: ConfigEntry) -> str:
    """Return a hint if the setting contains a template placeholder or a definition from another file, otherwise ""."""
    return "a placeholder stands there: fill it in first" if _PLACEHOLDER.search(entry.text) else ""


def same_line_reason(entry: ConfigEntry) -> str:
    """Return a hint if the line contains a second setting, which keepalived ignores, otherwise ""."""
    second = next((word for word in entry.words[2:] if word in _KNOWN_NAMES), "")
    return f"keepalived reads one setting a line: write {second!r} on a line of its own" if second else ""


def skip_reason(entry: ConfigEntry, inherited: str) -> str:
    """Return the reason why a setting is not translated. ``inherited`` is the reason of its enclosing block, or ""."""
    reason = placeholder_reason(entry) or same_line_reason(entry) or _REASON_BY_NAME.get(entry.name) or inherited
    if reason:
        return reason
    similar = get_close_matches(entry.name[:64], sorted(_KNOWN_NAMES), n=1, cutoff=0.75)
    if similar and similar[0] != entry.name:
        return f"keepalived has no such setting: did you mean {similar[0]}?"
    return "cannot be read" if similar else "is not known here"
