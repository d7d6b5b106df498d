import { create } from '@bufbuild/protobuf'
import { timestampFromMs } from '@bufbuild/protobuf/wkt'
import { expect, onTestFinished, test, vi } from 'vitest'
import { LiveSchema } from '../src/generated/hasys/manager/v1/manager_pb'
import { getManagerTime, initLiveStore } from '../src/state/liveStore'

vi.mock('../src/api/liveStream', () => ({}))

test("the manager's time is in whole milliseconds, so that it can be sent as a timestamp", () => {
  const clock = vi.spyOn(performance, 'now').mockReturnValue(100.1)
  onTestFinished(() => {
    initLiveStore(create(LiveSchema))
    clock.mockRestore()
  })
  initLiveStore(create(LiveSchema, { time: timestampFromMs(10_000) }))
  clock.mockReturnValue(350.3)
  expect(getManagerTime()).toBe(10_250)
})
