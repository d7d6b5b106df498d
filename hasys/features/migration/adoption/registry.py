"""The products from which hasys can take over. They are imported on demand, because most agents never need one."""

import importlib

from hasys.features.migration.adoption.product import Product


def load_product(name: str) -> Product:
    """Return one of :data:`hasys.model.adoption.PRODUCT_NAMES`. The package of that name defines it as ``PRODUCT``."""
    product: Product = importlib.import_module(f"hasys.features.migration.adoption.{name}").PRODUCT
    return product
