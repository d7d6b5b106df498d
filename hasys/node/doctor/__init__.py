"""The checks of ``hasys doctor``. None of them changes the machine."""
