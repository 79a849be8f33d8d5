// A socket.io server and its page, for the tests of sessions. Usage: node server.mjs NAME HOST:PORT
import { createServer } from 'node:http'
import { Server } from 'socket.io'

const [node, address] = process.argv.slice(2)
const [host, port] = address.split(':')

// The client does not reconnect, so a lost session fails all further steps.
const page = `<!doctype html>
<link rel="icon" href="data:,">
<script src="/socket.io/socket.io.min.js"></script>
<script>
const socket = io({ transports: ['polling'], reconnection: false })
const lost = new Promise((_, reject) => {
  socket.on('connect_error', reject)
  socket.on('disconnect', reason => reject(new Error(reason)))
})
function step() { return Promise.race([lost, socket.emitWithAck('step')]) }
</script>`

const server = createServer((_, response) => response.setHeader('Content-Type', 'text/html').end(page))
new Server(server).on('connection', socket => {
  let count = 0
  socket.on('step', reply => reply({ node, count: ++count }))
})
server.listen(port, host)
