// Where a monitor looks. Pure. `looks_on` of hasys/api/schema/monitors.py is the same.

/** Of these nodes, while `active` has the group; all of them when nobody has it. */
export function getMonitorNodes(
  on: string | undefined,
  nodes: readonly string[],
  active: string,
): readonly string[] {
  if (on === 'All' || !nodes.includes(active)) return nodes
  return nodes.filter((node) => (node === active) === (on !== 'Standby'))
}
