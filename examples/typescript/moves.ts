// Prints each move of a group as it happens. With a second argument, it first moves the group to that node.
//
//     npm install hasys-client-*.tgz
//     node moves.js web
//     node moves.js web n2          # $HASYS_CONTEXT names the cluster's client.yaml

import { Client, loadContext, OperationSpec_Type } from 'hasys-client'

const [group = 'web', node] = process.argv.slice(2)
const client = new Client(await loadContext())
if (node) await client.createOperation({ type: OperationSpec_Type.Switchover, group, node })
let active = ''
for await (const status of client.watchStatus(group)) {
  // If a server is lost, the stream continues on another one.
  const [current] = status.groups
  if (current?.active && current.active !== active) {
    active = current.active
    console.log(`${group} runs on ${active}`)
  }
}
