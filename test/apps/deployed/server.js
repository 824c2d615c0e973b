/* Answers requests at port 8000 with 200, and echoes on WebSockets. SIGTERM ends it at once. */
'use strict';
const { WebSocketServer } = require('ws');

const server = require('http').createServer((request, response) =>
  request.resume().on('end', () => setTimeout(() => response.end('ok'), 10)));
new WebSocketServer({ server }).on('connection', (ws) => ws.on('message', (m) => ws.send(m)).on('error', () => {}));
server.listen(8000);
