"""Test that buckets are distributed by weight and that as few as possible move (E2)."""

from hypothesis import given
from hypothesis import strategies as st

from hasys.model.farm_bucket_sets import ALL_BUCKETS, BUCKET_COUNT
from hasys.placement.bucket_distribution import distribute_buckets
from tests.proofs import proves

pytestmark = proves("E2")
WEIGHTS = st.dictionaries(st.sampled_from([f"n{i}" for i in range(16)]), st.integers(0, 9), min_size=1)


@given(WEIGHTS, WEIGHTS)
def test_each_bucket_has_one_owner_and_moves_are_minimal(first: dict[str, int], then: dict[str, int]) -> None:
    before = distribute_buckets({}, first)
    after = distribute_buckets(before, then)
    assert sum(after.values()) == ALL_BUCKETS  # no bucket is duplicated or missing
    effective = then if any(then.values()) else dict.fromkeys(then, 1)
    for node, buckets in after.items():
        assert abs(buckets.bit_count() - BUCKET_COUNT * effective[node] / sum(effective.values())) < 1
        retained = (buckets & before.get(node, 0)).bit_count()
        assert retained == min(buckets.bit_count(), before.get(node, 0).bit_count())


def test_no_buckets_are_assigned_without_serving_nodes() -> None:
    assert distribute_buckets({"n1": ALL_BUCKETS}, {}) == {}
