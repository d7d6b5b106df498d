// Says each move of a group as it happens; with a second word, moves it there first.
//
//     npm install hasys-client-*.tgz
//     node moves.js web
//     node moves.js web n2          # settings: $HASYS_CONTEXT, the client.yaml of the cluster

import { Client, loadContext, OperationSpec_Type } from 'hasys-client'

const [group = 'web', node] = process.argv.slice(2)
const client = new Client(await loadContext())
if (node) await client.createOperation({ type: OperationSpec_Type.Switchover, group, node })
let active = ''
for await (const status of client.watchStatus(group)) {
  // goes on at another server when one is lost
  const [now] = status.groups
  if (now?.active && now.active !== active) {
    active = now.active
    console.log(`${group} runs on ${active}`)
  }
}
