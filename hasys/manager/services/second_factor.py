"""The ``SecondFactor`` service, with which users set up two-factor authentication and administrators manage it."""

from hasys.manager.auth import totp
from hasys.manager.auth.accounts import AccountStore, SecondFactorPolicy
from hasys.manager.auth.second_factors import SecondFactorStore
from hasys.manager.auth.sessions import SessionStore
from hasys.manager.rpc_dispatch import Requester
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused

_MAX_HOST_LENGTH = 100


class SecondFactor:
    """Manages second factors and records each change in the audit log."""

    def __init__(self, accounts: AccountStore, sessions: SessionStore, factors: SecondFactorStore) -> None:
        self._accounts = accounts
        self._sessions = sessions
        self._factors = factors

    async def get(self, request: pb.GetSecondFactorRequest, requester: Requester) -> pb.SecondFactorStatus:
        user = await self._accounts.find(requester.name)
        return pb.SecondFactorStatus(
            enabled=user.has_second_factor,
            required=user.requires_second_factor,
            recovery_codes=await self._factors.count_recovery_codes(user.name),
            policy=await self._accounts.second_factor_policy(),
        )

    async def begin(self, request: pb.BeginSecondFactorRequest, requester: Requester) -> pb.SecondFactorKey:
        """Create a key for the user's app. An existing second factor stays in effect until ``enable`` succeeds."""
        requester.require_recent_authentication()
        if requester.current_session.oidc:
            raise Refused(msg("second_factor.managed_by_provider", "your identity provider manages your second factor"))
        key = self._factors.begin_setup(requester.name, requester.current_session.id)
        uri = totp.provisioning_uri(key, requester.name, request.host[:_MAX_HOST_LENGTH])
        return pb.SecondFactorKey(key=key, uri=uri, qr_code=totp.qr_code(uri))

    async def enable(self, request: pb.EnableSecondFactorRequest, requester: Requester) -> pb.RecoveryCodes:
        """Finish the setup, and end the user's other sessions, which began without this factor."""
        current = requester.current_session
        codes = await self._factors.finish_setup(requester.name, current.id, request.code)
        await self._sessions.revoke(requester.name, lambda session: session.digest != current.digest)
        await self._audit(requester, msg("audit.second_factor_enabled", "set up two-factor authentication"))
        return pb.RecoveryCodes(recovery_codes=codes)

    async def disable(self, request: pb.DisableSecondFactorRequest, requester: Requester) -> pb.SecondFactorStatus:
        if requester.current_user.requires_second_factor:
            raise Refused(
                msg(
                    "second_factor.cannot_disable",
                    "two-factor authentication is required for your account; you can replace the app instead",
                )
            )
        if await self._accounts.remove_second_factor(requester.name):
            await self._audit(requester, msg("audit.second_factor_disabled", "turned off two-factor authentication"))
        return await self.get(pb.GetSecondFactorRequest(), requester)

    async def replace_recovery_codes(
        self, request: pb.ReplaceRecoveryCodesRequest, requester: Requester
    ) -> pb.RecoveryCodes:
        codes = await self._factors.replace_recovery_codes(requester.name)
        await self._audit(requester, msg("audit.recovery_codes_replaced", "created new recovery codes"))
        return pb.RecoveryCodes(recovery_codes=codes)

    async def reset(self, request: pb.ResetSecondFactorRequest, requester: Requester) -> pb.ResetSecondFactorResponse:
        """Remove the second factor of a user who has lost it, and end the sessions that the lost device may have."""
        if await self._accounts.remove_second_factor(request.name):
            current = requester.current_session
            await self._sessions.revoke(request.name, lambda session: session.digest != current.digest)
            await self._audit(
                requester,
                msg("audit.second_factor_reset", "reset the two-factor authentication of {user}", user=request.name),
            )
        return pb.ResetSecondFactorResponse()

    async def set_policy(self, request: pb.SetSecondFactorPolicyRequest, requester: Requester) -> pb.SecondFactorStatus:
        actions: dict[str, str] = {
            SecondFactorPolicy.OPTIONAL: msg("audit.second_factor_optional", "made two-factor authentication optional"),
            SecondFactorPolicy.ADMINISTRATORS: msg(
                "audit.second_factor_for_administrators", "required two-factor authentication for administrators"
            ),
            SecondFactorPolicy.ALL: msg(
                "audit.second_factor_for_all", "required two-factor authentication for all users"
            ),
        }
        if request.policy not in actions:
            raise Refused(msg("second_factor.policy_invalid", "policy: must be optional, administrators or all"))
        await self._accounts.set_second_factor_policy(SecondFactorPolicy(request.policy))
        await self._audit(requester, actions[request.policy])
        return await self.get(pb.GetSecondFactorRequest(), requester)

    async def _audit(self, requester: Requester, action: str) -> None:
        await self._accounts.audit(requester.name, action, requester.address)
