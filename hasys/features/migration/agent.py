"""Pause, stop, start or resume another product when :mod:`hasys.reconciler.host.adoption_steps` says so."""

from hasys.api.schema.adoption_records import Step
from hasys.features.migration.adoption.registry import load_product
from hasys.model.adoption import AdoptionPhase


def run_step(name: str, step: AdoptionPhase, inputs: Step) -> None:
    """Raises ``HasysError``."""
    product = load_product(name)
    {
        AdoptionPhase.PAUSING: product.pause,
        AdoptionPhase.STOPPING: product.stop,
        AdoptionPhase.STARTING: product.start,
        AdoptionPhase.RESUMING: product.resume,
    }[step](inputs)
