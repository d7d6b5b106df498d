"""Driver for Delay resources, which pause the start sequence once per epoch. An agent restart does not wait again."""

import anyio

from hasys.api.schema.kinds.delay import KIND
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.driver import Driver, DriverContext, FenceTarget, State
from hasys.resources.kind_registration import Implementation
from hasys.v1 import objects_pb2


class DelayDriver(Driver):
    """The driver of a Delay resource."""

    def __init__(self, context: DriverContext, spec: objects_pb2.DelaySpec, records: RuntimeRecords) -> None:
        super().__init__(context)
        self._seconds = duration_field_seconds(spec, "duration")
        self._records = records

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        return ()

    async def adopt(self) -> bool:
        instance = self.context.instance
        record = self._records.read(instance.group, instance.name)
        return record is not None and record.get("epoch") == instance.epoch

    async def run(self) -> None:
        instance = self.context.instance
        if not await self.adopt():
            self.set_state(State.STARTING)
            await anyio.sleep(self._seconds)
            self._records.write(instance.group, instance.name, {"epoch": instance.epoch})
        self.set_state(State.RUNNING)
        await anyio.sleep_forever()

    def can_take_over(self, previous: Driver) -> bool:
        return isinstance(previous, DelayDriver)  # A delay that has elapsed is not repeated.

    def take_over(self, previous: Driver) -> None:
        super().take_over(previous)
        if self.condition.state is State.RUNNING:
            self._records.write(
                self.context.instance.group, self.context.instance.name, {"epoch": self.context.instance.epoch}
            )

    async def stop(self, *, force: bool) -> None:
        self._records.delete(self.context.instance.group, self.context.instance.name)


DELAY = Implementation(
    kind=KIND,
    create_driver=lambda resource, context, factory: DelayDriver(context, resource.spec, factory.records),
    create_drill_driver=lambda resource, context, sandbox: DelayDriver(context, resource.spec, sandbox.paths.records),
)
