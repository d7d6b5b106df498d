// A pure function that determines where a monitor runs. It mirrors `looks_on` in
// hasys/api/schema/monitor_validation.py.

/**
 * Return the nodes on which a monitor runs while `active` holds the group. Return all of `nodes` if none of
 * them is active.
 */
export function getMonitorNodes(
  on: string | undefined,
  nodes: readonly string[],
  active: string,
): readonly string[] {
  if (on === 'All' || !nodes.includes(active)) return nodes
  return nodes.filter((node) => (node === active) === (on !== 'Standby'))
}
