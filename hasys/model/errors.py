"""The error hierarchy. An error's class tells the caller whether to retry, fix the input or give up."""


class HasysError(Exception):
    """The base class of all hasys errors. The message is one line that says what failed, where, and how to fix it."""


class Refused(HasysError):
    """The request is invalid or unsafe, and nothing was changed. Fix the request instead of retrying it."""


class CodedRefusal(Refused):
    """A refusal that another process must recognize. ``code`` is a :class:`hasys.model.message_codes.Code`, or ""."""

    def __init__(self, text: str, code: str = "") -> None:
        super().__init__(text)
        self.code = code


def code_of(error: BaseException) -> str:
    """Return the code of a :class:`CodedRefusal`, or "" for any other error."""
    return error.code if isinstance(error, CodedRefusal) else ""


class Conflict(Refused):
    """The object changed after it was read. Read it again before deciding what to do."""


class NotFound(Refused):
    """The object does not exist."""


class Unavailable(HasysError):
    """There is no leader, or no server was reached. Nothing was changed, and the same call may succeed later."""


class NoMajority(Unavailable):
    """A server reported that there has been no leader for several seconds, so quorum is lost. Waiting does not help."""


class Unreached(Unavailable):
    """No server responded at all, not even to report that there is no leader."""


class Unknown(HasysError):
    """The response was lost, so the change may or may not have been applied. Read the state before retrying."""


class TimedOut(Unknown):
    """The deadline passed. The message says what is still in progress."""


class ConfigRefused(Refused):
    """A configuration file is invalid. The message names the file, the field and the fix."""
