"""The rules for a new password. Existing passwords are never checked again.

As NIST SP 800-63B recommends, the rules refuse what an attacker tries first, and by default demand no character
classes. Many audits still ask for those, so an administrator can add them.
"""

import re
import string
import unicodedata
from collections.abc import Callable
from dataclasses import dataclass
from importlib.resources import files

from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import Refused

MIN_PASSWORD_LENGTH, MAX_PASSWORD_LENGTH = 8, 1024
"""The limits for the length of a password, in characters."""
_MAX_DECORATION_LENGTH = 7
"""A common password stays common with up to this many digits and symbols around it."""
_MIN_RUN_LENGTH = 3
_SEQUENCES = (
    string.ascii_lowercase, "01234567890", "qwertyuiop", "asdfghjkl;", "zxcvbnm,./", "!@#$%^&*()",
    "1qaz2wsx3edc4rfv5tgb", "qazwsxedcrfvtgb", "1q2w3e4r5t6y7u8i9o0p",
)  # fmt: skip
_LOCAL_WORDS = (
    "hasys", "admin", "administrator", "manager", "changeme", "root", "비밀번호", "관리자", "안녕하세요", "사랑해",
    "qlalfqjsgh", "rhksflwk", "dkssudgktpdy", "tkfkdgo",
)  # fmt: skip
"""Words that the list lacks. The last four are the Korean ones, typed with the keyboard in English mode."""
_LOOKALIKES = str.maketrans("@4310$5", "aaeioss")
_DECORATION = string.digits + string.punctuation + " "
_HIGHEST_MIN_LENGTH = 64
_CHARACTER_CLASSES: dict[str, tuple[Callable[[str], bool], str]] = {
    "letter": (str.isalpha, msg("password_class.letter", "a letter")),
    "uppercase": (str.isupper, msg("password_class.uppercase", "an uppercase letter")),
    "lowercase": (str.islower, msg("password_class.lowercase", "a lowercase letter")),
    "digit": (str.isdecimal, msg("password_class.digit", "a digit")),
    "symbol": (lambda text: unicodedata.category(text)[0] in "PS", msg("password_class.symbol", "a symbol")),
}


@dataclass(frozen=True, slots=True)
class PasswordRule:
    """The requirements that an administrator has set. The field names are stored."""

    min_length: int = MIN_PASSWORD_LENGTH
    required: tuple[str, ...] = ()

    def check(self) -> None:
        """Raise ``Refused`` if the rule itself is invalid."""
        if not MIN_PASSWORD_LENGTH <= self.min_length <= _HIGHEST_MIN_LENGTH:
            raise Refused(
                msg(
                    "account.min_length_invalid",
                    "the minimum length must be {low} to {high} characters",
                    low=MIN_PASSWORD_LENGTH,
                    high=_HIGHEST_MIN_LENGTH,
                )
            )
        if not set(self.required) <= _CHARACTER_CLASSES.keys():
            names = ", ".join(_CHARACTER_CLASSES)
            raise Refused(
                msg("contact.choice_invalid", "{field}: must be one of {names}", field="required", names=names)
            )


DEFAULT_RULE = PasswordRule()


def normalize_password(password: str) -> str:
    return unicodedata.normalize("NFKC", password)


def check_password(password: str, user_name: str, rule: PasswordRule = DEFAULT_RULE) -> None:
    """Raise ``Refused``, with the reason, if the password breaks the rule or is easy to guess."""
    text = normalize_password(password)
    if len(text) < rule.min_length:
        raise Refused(
            msg("account.password_too_short", "password: must be at least {limit} characters", limit=rule.min_length)
        )
    if len(text) > MAX_PASSWORD_LENGTH:
        raise Refused(
            msg("account.password_too_long", "password: must be at most {limit} characters", limit=MAX_PASSWORD_LENGTH)
        )
    classes = (_CHARACTER_CLASSES[name] for name in rule.required)
    if missing := [label for is_member, label in classes if not any(map(is_member, text))]:
        raise Refused(
            msg("account.password_lacks_class", "password: must also contain {names}", names=join_texts(", ", missing))
        )
    text = text.casefold()
    if _is_based_on_name(text, normalize_password(user_name).casefold()):
        raise Refused(
            msg("account.password_like_name", "password: too similar to the user name; use several unrelated words")
        )
    if text.isdecimal():
        raise Refused(msg("account.password_digits", "password: contains only digits; use several unrelated words"))
    if _is_common(text):
        raise Refused(
            msg("account.password_common", "password: too similar to a common password; use several unrelated words")
        )
    if _is_pattern(text):
        raise Refused(
            msg(
                "account.password_pattern",
                "password: a repetition or a keyboard sequence is easy to guess; use several unrelated words",
            )
        )


def _is_based_on_name(text: str, user_name: str) -> bool:
    """Return whether the password contains the user name and would be too weak without it."""
    rest = text
    for name in (user_name, user_name.partition("@")[0]):
        if len(name) > 1:
            rest = rest.replace(name, "").replace(name[::-1], "")
    return rest != text and (len(rest) < MIN_PASSWORD_LENGTH or rest.isdecimal() or _is_pattern(rest))


def _is_common(text: str) -> bool:
    """Return whether the password is a common one, perhaps with a few digits and symbols, as in ``P@ssw0rd1!``."""
    stems = (text, text.rstrip(_DECORATION), text.strip(_DECORATION))
    candidates = {stem for stem in stems if len(text) - len(stem) <= _MAX_DECORATION_LENGTH}
    candidates |= {stem.translate(_LOOKALIKES) for stem in candidates}
    lines = (files("hasys.manager.auth") / "common_passwords.txt").read_text("utf-8").splitlines()
    return not candidates.isdisjoint((*_LOCAL_WORDS, *lines))


def _is_pattern(text: str) -> bool:
    """Return whether the password repeats a short text, or consists of runs such as ``abcd`` and ``qwer``."""
    if len(set(text)) < 4 or re.fullmatch(r"(.{1,8}?)\1+", text):
        return True
    covered: set[int] = set()
    for start in range(len(text) - _MIN_RUN_LENGTH + 1):
        run = text[start : start + _MIN_RUN_LENGTH]
        if len(set(run)) == 1 or any(run in sequence or run[::-1] in sequence for sequence in _SEQUENCES):
            covered.update(range(start, start + _MIN_RUN_LENGTH))
    return len(text) - len(covered) <= 1
