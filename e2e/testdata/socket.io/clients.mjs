// Socket.IO clients for sessions_sockets_test.go. Usage: node clients.mjs COUNT HOST:PORT
// It runs COUNT clients of each kind, and prints a JSON object with their nodes by kind. It fails if any client does.
import { once } from 'node:events'
import { io } from 'socket.io-client'

const [count, address] = process.argv.slice(2)

async function visit(transports, withCredentials) {
  const socket = io('http://' + address, { transports, withCredentials, forceNew: true, reconnection: false })
  const lost = new Promise((_, reject) => {
    socket.on('connect_error', reject)
    socket.on('disconnect', reason => reject(new Error(reason)))
    socket.io.engine.on('upgradeError', reject)
  })
  const upgraded = transports.length > 1 && once(socket.io.engine, 'upgrade')
  await Promise.race([lost, socket.emitWithAck('step')])
  await Promise.race([lost, upgraded])
  const { node } = await Promise.race([lost, socket.emitWithAck('step')])
  socket.close()
  return node
}

const nodes = {}
for (const transports of [['polling'], ['polling', 'websocket'], ['websocket']]) {
  for (const cookies of [false, true]) {
    const kind = `${transports.join(' and ')} ${cookies ? 'with' : 'without'} cookies`
    nodes[kind] = await Promise.all(Array.from({ length: Number(count) }, () => visit(transports, cookies)))
      .catch(cause => { throw new Error(kind, { cause }) })
  }
}
console.log(JSON.stringify(nodes))
