"""Test the all-clear of a problem with the backup repository."""

from types import SimpleNamespace

from hasys.resources.postgresql.backup.role_loop import report_repository_problem, report_repository_usable
from hasys.resources.postgresql.backup.state import BackupState
from hasys.resources.postgresql.replica_details import ReplicaDetails
from hasys.v1 import objects_pb2 as pb


def test_one_all_clear_follows_even_after_a_new_stanza_and_a_new_agent() -> None:
    events, details = [], ReplicaDetails()
    context = SimpleNamespace(backups=BackupState(details), record_event=lambda *event: events.append(event))
    context.backups.reset(pb.PostgreSQLBackup(stanza="db"))
    report_repository_usable(context)
    for _ in range(2):
        report_repository_problem(context, "repository", "not mounted")
    context.backups.reset(pb.PostgreSQLBackup(stanza="other"))
    context.backups = BackupState(ReplicaDetails())
    context.backups.attach("n1", lambda: {"n1": pb.CopyStatus(postgresql=details.merged())}, str)
    for _ in range(2):
        report_repository_usable(context)
    assert events == [("BackupRepositoryUnusable", "not mounted"), ("ProblemResolved", "BackupRepositoryUnusable")]
