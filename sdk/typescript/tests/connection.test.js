/** Tests how the built client in dist/ handles broken connections. The server is a local mock of the Status service. */

import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import http2 from 'node:http2'
import { syncBuiltinESMExports } from 'node:module'
import net from 'node:net'
import { test } from 'node:test'
import { Client, Unknown } from '../dist/index.js'

const OPTIONS = { timeout: 30_000 }
const EMPTY_MESSAGE = Buffer.alloc(5)
/** A key and its self-signed certificate, which serves as CA, server certificate and client certificate. */
const PEM = execFileSync(
  'openssl',
  (
    'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test ' +
    '-addext subjectAltName=IP:127.0.0.1 -keyout -'
  ).split(' '),
  { encoding: 'utf8', stdio: 'pipe' },
)

/** Start the mock behind a TCP proxy that can inject faults, and return the proxy and a client of it. */
async function setUp(t) {
  const server = http2.createSecureServer({ key: PEM, cert: PEM })
  server.on('stream', (stream, headers) => {
    stream.on('error', () => {}).resume()
    stream.respond({ ':status': 200, 'content-type': 'application/grpc' }, { waitForTrailers: true })
    stream.on('wantTrailers', () => stream.sendTrailers({ 'grpc-status': '0' }))
    if (headers[':path'].endsWith('/Watch')) stream.write(EMPTY_MESSAGE)
    else stream.end(EMPTY_MESSAGE)
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const links = []
  const listener = net.createServer((front) => {
    const back = net.connect(server.address().port, '127.0.0.1')
    for (const socket of [front, back]) socket.on('error', () => {})
    links.push({ front, back })
    if (proxy.forwardsNewConnections) front.pipe(back).pipe(front)
  })
  const proxy = {
    server,
    listener,
    forwardsNewConnections: true,
    /** Discard all further data on the latest connection, and return the socket that faces the client. */
    drop() {
      const { front, back } = links.at(-1)
      back.unpipe().resume()
      return front.unpipe().resume()
    },
  }
  await once(listener.listen(0, '127.0.0.1'), 'listening')
  const servers = [`127.0.0.1:${listener.address().port}`]
  const context = { cluster: 'test', servers, ca: PEM, certificate: PEM, key: PEM }
  const client = new Client(context)
  t.after(() => {
    client.close()
    for (const { front, back } of links) for (const socket of [front, back]) socket.destroy()
    listener.close()
    server.close()
  })
  return { client, context, proxy }
}

function spyOnConnect(t) {
  const spy = t.mock.method(http2, 'connect')
  syncBuiltinESMExports()
  return spy
}

test('a watch resumes before the connection that timed out has finished closing', OPTIONS, async (t) => {
  const { client, proxy } = await setUp(t)
  const connect = spyOnConnect(t)
  const watch = client.watchStatus()
  await watch.next()
  // Node.js emits a session's error only after its socket has closed. On a busy machine, the retry comes first.
  const session = connect.mock.calls[0].result
  const emit = session.emit.bind(session)
  const delayed = []
  session.emit = (...event) => (['error', 'close'].includes(event[0]) ? delayed.push(event) : emit(...event))
  proxy.drop()
  await watch.next()
  assert.equal(delayed[0][0], 'error')
  for (const event of delayed) emit(...event) // This throws if the error has no listener.
})

test('a watch starts although the idle connection closes during a ping', OPTIONS, async (t) => {
  const { client, proxy } = await setUp(t)
  await client.status()
  for (const clock of [Date, performance]) {
    const now = clock.now.bind(clock)
    t.mock.method(clock, 'now', () => now() + 5_000) // The client pings a connection that was idle.
  }
  const socket = proxy.drop()
  socket.once('data', () => socket.end())
  assert.equal((await client.watchStatus().next()).done, false)
})

test('a watch starts although the first TLS handshake never completes', OPTIONS, async (t) => {
  const { client, proxy } = await setUp(t)
  proxy.forwardsNewConnections = false
  proxy.listener.once('connection', () => (proxy.forwardsNewConnections = true))
  assert.equal((await client.watchStatus('', { timeout: 15_000 }).next()).done, false)
})

test('a watch resumes after the server shuts the connection down', OPTIONS, async (t) => {
  const { client, proxy } = await setUp(t)
  const watch = client.watchStatus()
  const [[session]] = await Promise.all([once(proxy.server, 'session'), watch.next()])
  session.destroy()
  assert.equal((await watch.next()).done, false)
})

test('calls share one connection, and closing the client ends a watch', OPTIONS, async (t) => {
  const { client } = await setUp(t)
  const connect = spyOnConnect(t)
  const watch = client.watchStatus()
  await Promise.all([watch.next(), client.status(), client.status()])
  const next = watch.next()
  client.close()
  await assert.rejects(next, Unknown)
  assert.equal(connect.mock.callCount(), 1)
})

test('a pending call keeps a program alive, and an idle connection does not', OPTIONS, async (t) => {
  const { context } = await setUp(t)
  const program = `
    import { Client } from '${new URL('../dist/index.js', import.meta.url)}'
    const client = new Client(${JSON.stringify(context)})
    await client.status()
    await client.status()
    setTimeout(() => process.exit(1), 8_000).unref() // This is shorter than the idle timeout.
  `
  const child = spawn(process.execPath, ['--input-type=module', '--eval', program], { stdio: 'inherit' })
  assert.deepEqual(await once(child, 'exit'), [0, null])
})
