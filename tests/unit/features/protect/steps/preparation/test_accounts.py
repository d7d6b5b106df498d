"""The plan for the users and groups of a Standby."""

from dataclasses import replace

from hasys.features.protect.steps.preparation.accounts import creation_command, plan_accounts
from hasys.features.protect.steps.preparation.blueprint import GROUP, USER, Account
from hasys.features.protect.steps.preparation.journal import Move
from tests.support.messages import has_message

MYSQL, REDIS = Account(USER, "mysql", 103), Account(USER, "redis", 104)
MINA = Account(USER, "mina", 1001, primary_group="mina", home="/home/mina", shell="/bin/bash", password="$y$new")


def test_holder_moves_to_an_id_that_is_free_on_both_nodes() -> None:
    plan = plan_accounts([MYSQL], [Account(USER, "ntp", 103), Account(GROUP, "other", 501)], avoided=[500])
    assert (plan.evictions, plan.created) == ([Move(USER, "ntp", 103, 502)], [MYSQL])


def test_exchanged_ids_pass_through_free_ones() -> None:
    plan = plan_accounts([MYSQL, REDIS], [replace(MYSQL, id=104), replace(REDIS, id=103)], ())
    assert plan.evictions == [Move(USER, "redis", 103, 500), Move(USER, "mysql", 104, 501)]
    assert plan.corrections == [Move(USER, "mysql", 501, 103), Move(USER, "redis", 500, 104)]
    assert plan.moves == [Move(USER, "redis", 103, 104), Move(USER, "mysql", 104, 103)]


def test_account_that_owns_no_replicated_file_displaces_nobody() -> None:
    plan = plan_accounts([replace(MYSQL, needs_same_id=False)], [Account(USER, "ntp", 103)], ())
    assert (plan.moves, [account.id for account in plan.created]) == ([], [500])


def test_account_of_a_directory_service_is_an_obstacle() -> None:
    plan = plan_accounts([MYSQL], [Account(USER, "kim", 103, is_local=False)], ())
    assert has_message(plan.obstacles[0], "preparation.account_not_local")
    assert (plan.moves, plan.created) == ([], [])


def test_login_user_keeps_her_shell_and_her_hash_stays_out_of_the_plan() -> None:
    plan = plan_accounts([replace(MINA, groups=("sudo",))], [], ())
    command, steps = creation_command(plan.created[0]), list(plan.describe())
    assert "/bin/bash" in command
    assert "--system" not in command
    assert has_message(steps[1], "preparation.join_privileged")
    assert plan.passwords
    assert MINA.password not in repr((command, steps, plan))


def test_existing_password_is_replaced_only_for_a_user_of_the_application() -> None:
    existing = [replace(MINA, password="$y$old")]
    assert not plan_accounts([MINA], existing, ()).passwords
    assert plan_accounts([replace(MINA, shares_password=True)], existing, ()).passwords
    assert plan_accounts([MINA], existing, (), unfinished=["mina"]).passwords


def test_new_user_joins_the_group_of_its_name_without_a_line_in_the_plan() -> None:
    user = Account(USER, "influxdb", 105, primary_group="nogroup", groups=("influxdb",))
    plan = plan_accounts([user], [], ())
    assert plan.memberships == {"influxdb": ["influxdb"]}
    assert not any(has_message(step, "preparation.join") for step in plan.describe())
    (step,) = plan_accounts([user], [replace(user, groups=())], ()).describe()
    assert has_message(step, "preparation.join")


def test_user_of_a_directory_service_is_never_created() -> None:
    kim, staff = Account(USER, "kim", 10001, is_local=False), Account(GROUP, "staff", 10000, is_local=False)
    plan = plan_accounts([staff, kim, replace(MINA, groups=("staff",))], [], ())
    assert (plan.unknown, plan.obstacles, plan.memberships) == ([staff, kim], [], {})
    assert [account.name for account in plan.created] == ["mina"]


def test_local_account_that_hides_a_user_of_the_directory_is_an_obstacle() -> None:
    kim = Account(USER, "kim", 10001, is_local=False)
    for local in (Account(USER, "kim", 1002), Account(USER, "lee", 10001)):
        plan = plan_accounts([kim], [local], ())
        assert has_message(plan.obstacles[0], "preparation.directory_account_conflict", other=local.name)
        assert (plan.moves, plan.created) == ([], [])
