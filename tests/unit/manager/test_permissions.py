"""Tests that the manager derives the same permissions from ``Access`` objects as the cluster does."""

from hasys.api.schema.user_roles import Role
from hasys.manager.cluster_state import ClusterState, SentRevisions
from hasys.manager.v1 import manager_pb2 as manager_pb
from hasys.model.cluster_level import BASE_LEVEL
from hasys.v1 import objects_pb2 as pb
from tests.proofs import proves
from tests.support.manager.cluster_objects import apply_objects, cluster_state

__all__ = ["cluster_state"]


@proves("F9")
def test_user_has_only_permissions_of_own_access_object(cluster_state: ClusterState) -> None:
    assert cluster_state.rights("kim").group_roles == {"web": Role.OPERATOR}
    assert cluster_state.rights("park").highest_role == Role.NOBODY


def test_cluster_below_the_oldest_supported_level_is_marked(cluster_state: ClusterState) -> None:
    assert not cluster_state.is_too_old
    apply_objects(cluster_state, pb.Cluster(metadata={"name": "c"}, status={"level": BASE_LEVEL - 1}))
    assert cluster_state.is_too_old


def test_events_without_group_need_global_access_except_node_events(cluster_state: ClusterState) -> None:
    for number, kind in enumerate(("Access", "Node", "Group"), 1):
        subject = pb.Key(kind=kind, name="db")
        apply_objects(
            cluster_state, pb.Event(metadata=pb.Metadata(name=f"e{number}"), regarding=subject, reason="NodeLost")
        )

    def visible_kinds(user: str) -> list[str]:
        rights = cluster_state.rights(user)
        update = cluster_state.take_unsent_changes(SentRevisions(), lambda group: rights.can_view(group.view.name))
        assert isinstance(update, manager_pb.ClusterNews)
        return [event.regarding.kind for event in update.events]

    assert visible_kinds("kim") == ["Node"]
    boss = pb.AccessSpec(person="boss")
    apply_objects(cluster_state, pb.Access(metadata=pb.Metadata(name="boss"), spec=boss))
    assert visible_kinds("boss") == ["Access", "Node", "Group"]


def test_directory_group_grants_permissions_and_others_are_not_forwarded(cluster_state: ClusterState) -> None:
    operators = pb.AccessSpec(directory_group="operators", role=pb.Access.Operator, groups=["db"])
    apply_objects(cluster_state, pb.Access(metadata=pb.Metadata(name="operators"), spec=operators))
    directory_groups = ("canteen", "operators")
    assert cluster_state.rights("park", directory_groups).group_roles == {"db": Role.OPERATOR}
    assert cluster_state.rights("park", ("canteen",)).highest_role == Role.NOBODY
    assert cluster_state.user_groups_with_permissions(directory_groups) == ["operators"]
