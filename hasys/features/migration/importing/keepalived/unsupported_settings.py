"""Explain why a keepalived setting is not translated and what replaces it. Names follow keepalived.conf(5)."""

import re
from difflib import get_close_matches

from hasys.features.migration.importing.keepalived.parser import ConfigEntry
from hasys.model.coded_messages import msg

SECRET_SETTINGS = ("auth_pass", "key")
"""The settings whose values must never appear in the output."""
_PLACEHOLDER = re.compile(r"\{\{|\{%|\$\{?\w|<[A-Za-z_]+>|__[A-Z]\w*__")

_NAMES_BY_REASON = {
    msg("keepalived.no_vrrp", "hasys does not use VRRP, so there is nothing to set"): """
        virtual_router_id version mcast_src_ip mcast_dst_ip track_src_ip vrf native_ipv6 accept no_accept strict_mode
        skip_check_adv_addr lower_prio_no_advert higher_prio_send_advert down_timer_adverts owner_ignore_adverts
        check_unicast_src unicast_ttl unicast_fault_no_peer old_unicast_checksum kernel_rx_buf_size debug
        timer_expired_backup thread_timer_expired v3_checksum_as_v2 no_virtual_ipaddress vrrp_strict vrrp_version
        vrrp_skip_check_adv_addr vrrp_mcast_group4 vrrp_mcast_group6 vrrp_iptables vrrp_ipsets""",
    msg(
        "keepalived.advert_interval",
        "failure detection is set for the whole cluster, as in 'hasys config set cluster detection.interval=1s "
        "detection.misses=3' (VRRP uses 3 misses)",
    ): "advert_int",
    msg("keepalived.authentication", "members authenticate each other with certificates"): "authentication auth_hmac",
    msg(
        "keepalived.unicast_peers", "member addresses are in node.yaml, which 'hasys init --node NAME=ADDRESS' writes"
    ): "unicast_peer unicast_src_ip",
    msg("keepalived.gratuitous_arp", "addresses are announced at startup and then every spec.announceInterval"): """
        garp_master_delay garp_master_repeat garp_master_refresh garp_master_refresh_repeat garp_lower_prio_delay
        garp_lower_prio_repeat garp_extra_if vmac_garp_intvl garp_group vrrp_garp_master_delay vrrp_garp_master_repeat
        vrrp_garp_master_refresh vrrp_garp_master_refresh_repeat vrrp_garp_lower_prio_delay vrrp_garp_lower_prio_repeat
        vrrp_garp_interval vrrp_gna_interval vrrp_garp_extra_if""",
    msg(
        "keepalived.virtual_mac", "hasys creates no extra interface; to keep the MAC address, set spec.virtualMAC"
    ): "use_vmac use_vmac_addr vmac_xmit_base use_ipvlan",
    msg(
        "keepalived.promote_secondaries", "set it with sysctl: net.ipv4.conf.all.promote_secondaries"
    ): "promote_secondaries",
    msg(
        "keepalived.link_monitoring", "the interfaces of a group's addresses are monitored automatically"
    ): "linkbeat_interfaces linkbeat_use_polling interface_up_down_delays",
    msg(
        "keepalived.static_settings",
        "this does not move with the group; put it in the host's own network configuration",
    ): "static_ipaddress static_routes static_rules track_group",
    msg("keepalived.notifications", "reported as events: 'hasys events -f'"): """
        smtp_alert smtp_alert_vrrp smtp_alert_checker notification_email notification_email_from smtp_server
        smtp_helo_name smtp_connect_timeout no_email_faults notify_priority_changes""",
    msg(
        "keepalived.notify_stop",
        "when the group stops, the script for BACKUP runs; see also the node setting commonStop",
    ): "notify_stop notify_deleted",
    msg(
        "keepalived.notify_fifo", "hasys writes to no FIFO; use a 'notify' script"
    ): "notify_fifo notify_fifo_script vrrp_notify_fifo vrrp_notify_fifo_script",
    msg("keepalived.single_master", "two nodes never serve at the same time"): "notify_master_rx_lower_pri",
    msg(
        "keepalived.address_not_in_instance", "no instance in this file has this address"
    ): "virtual_server virtual_server_group",
    msg(
        "keepalived.lvs_sync", "with scheduler: mh, every node selects the same server, so nothing is synchronized"
    ): "lvs_sync_daemon lvs_sync_daemon_interface lvs_flush lvs_flush_onstop",
    msg(
        "keepalived.sorry_server", "if no server is healthy, clients get no response"
    ): "sorry_server sorry_server_inhibit sorry_server_lvs_method",
    msg(
        "keepalived.server_quorum", "the group stays on its node when servers are excluded; a Monitor can move it"
    ): "quorum hysteresis quorum_up quorum_down",
    msg(
        "keepalived.server_notifications", "reported as the events ServerLeftOut and ServerTakenIn"
    ): "notify_up notify_down",
    msg(
        "keepalived.check_schedule", "each server is checked from the Active node, at a fixed interval"
    ): "alpha omega ha_suspend warmup inhibit_on_failure delay_before_retry",
    msg(
        "keepalived.check_option", "use a script check for this"
    ): "virtualhost digest connect_ip bindto bind_if bind_port misc_dynamic",
    msg("keepalived.balancer_option", "a LoadBalancer has no such setting"): """
        uthreshold lthreshold persistence_granularity persistence_engine ops net_mask nat_mask ip_family hashed flag-1
        flag-2 flag-3 sh-port sh-fallback mh-port mh-fallback""",
    msg("keepalived.no_bfd", "BFD is not supported; a 'ping' Monitor can check an address"): "track_bfd bfd_instance",
    msg(
        "keepalived.track_file", "a 'script' Monitor with minimum or maximum can read the file"
    ): "track_file vrrp_track_file",
    msg(
        "keepalived.not_tracked", "no instance tracks it, so keepalived does not check it either"
    ): "vrrp_script vrrp_track_process",
    msg(
        "keepalived.process_delay", "a Monitor fails after the number of failed checks set in 'failures'"
    ): "delay fork_delay terminate_delay",
    msg("keepalived.param_match", "a Monitor matches the whole command line against a pattern"): "param_match",
    msg("keepalived.rise", "one successful check ends a failure"): "rise",
    msg("keepalived.init_fail", "a node is considered healthy until a check fails"): "init_fail",
    msg(
        "keepalived.group_tracking", "a failed monitor moves the whole group"
    ): "sync_group_tracking_weight global_tracking",
    msg(
        "keepalived.startup_script", "use 'hasys config set NODE commonStart.command=PROGRAM'"
    ): "startup_script startup_script_timeout",
    msg(
        "keepalived.shutdown_script", "use 'hasys config set NODE commonStop.command=PROGRAM'"
    ): "shutdown_script shutdown_script_timeout",
    msg("keepalived.global_settings", "settings of keepalived itself"): "global_defs",
}
_REASON_BY_NAME = {name: reason for reason, names in _NAMES_BY_REASON.items() for name in names.split()}
"""The reason for each setting, in whatever block it appears. A setting without a reason inherits that of its block."""
_TRANSLATED_NAMES = """
    state priority interface nopreempt preempt preempt_delay dont_track_primary group vrrp_instance vrrp_sync_group
    virtual_ipaddress virtual_ipaddress_excluded virtual_routes virtual_rules notify notify_master notify_backup
    track_script track_interface track_process script interval timeout weight fall user real_server lb_algo lvs_sched
    lb_kind lvs_method protocol persistence_timeout delay_loop retry nb_get_retry connect_timeout connect_port url path
    status_code misc_path misc_timeout TCP_CHECK HTTP_GET SSL_GET SMTP_CHECK MISC_CHECK notify_fault"""
"""The settings that are translated. They are listed here only so that their names are recognized."""
_KNOWN_NAMES = frozenset(_TRANSLATED_NAMES.split()) | _REASON_BY_NAME.keys()


def block_skip_reason(block: ConfigEntry) -> str:
    """Return the reason that applies to everything in a block, or "" if there is none."""
    return _REASON_BY_NAME.get(block.name, "")


def placeholder_skip_reason(entry: ConfigEntry) -> str:
    """Return a hint if the setting contains a template placeholder or a definition from another file, otherwise ""."""
    return (
        msg("keepalived.placeholder", "contains a placeholder; fill it in first")
        if _PLACEHOLDER.search(entry.text)
        else ""
    )


def same_line_skip_reason(entry: ConfigEntry) -> str:
    """Return a hint if the line contains a second setting, which keepalived ignores, otherwise ""."""
    second = next((word for word in entry.words[2:] if word in _KNOWN_NAMES), "")
    return (
        msg(
            "keepalived.one_setting_per_line",
            "keepalived reads one setting per line; put {setting!r} on its own line",
            setting=second,
        )
        if second
        else ""
    )


def skip_reason(entry: ConfigEntry, inherited: str) -> str:
    """Return the reason why a setting is not translated. ``inherited`` is the reason of its enclosing block, or ""."""
    reason = (
        placeholder_skip_reason(entry) or same_line_skip_reason(entry) or _REASON_BY_NAME.get(entry.name) or inherited
    )
    if reason:
        return reason
    similar = get_close_matches(entry.name[:64], sorted(_KNOWN_NAMES), n=1, cutoff=0.75)
    if similar and similar[0] != entry.name:
        return msg(
            "keepalived.similar_setting", "keepalived has no such setting; did you mean {name}?", name=similar[0]
        )
    return (
        msg("keepalived.unparsable_setting", "cannot be parsed")
        if similar
        else msg("keepalived.unknown_setting", "unknown setting")
    )
