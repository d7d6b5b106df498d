"""Hypothesis strategies for random bytes, and for valid inputs with a few ranges replaced, repeated or removed."""

from hypothesis import strategies as st


@st.composite
def mutated(draw: st.DrawFn, seeds: list[bytes]) -> bytes:
    """Return one of the seeds with one to four random edits."""
    data = draw(st.sampled_from(seeds))
    for _ in range(draw(st.integers(1, 4))):
        start = draw(st.integers(0, len(data)))
        end = draw(st.integers(start, min(len(data), start + 12)))
        new = draw(st.binary(max_size=8) | st.just(2 * data[start:end]))
        data = data[:start] + new + data[end:]
    return data


random_bytes = st.binary(max_size=200)
