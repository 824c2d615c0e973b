/* A watch stream by grpc-js, with the commands of grpc_watch.py. */
'use strict';
const grpc = require('@grpc/grpc-js');

const same = (b) => b;
const [command, where] = process.argv.slice(2);

if (command === 'serve') {
  const server = new grpc.Server();
  server.register('/t.T/Down', (call) => call.write(Buffer.from('m')), same, same, 'serverStream');
  server.bindAsync(`[::]:${where}`, grpc.ServerCredentials.createInsecure(), (e) => { if (e) throw e; });
  process.on('SIGTERM', () => {
    server.tryShutdown(() => {}); /* sends GOAWAY */
    setTimeout(process.exit, 200);
  });
} else {
  new grpc.Client(where, grpc.credentials.createInsecure())
    .makeServerStreamRequest('/t.T/Down', same, same, Buffer.alloc(0))
    .on('data', () => console.log('message'))
    .on('error', (e) => console.error(e.details))
    .on('status', (status) => {
      console.log(status.code);
      process.exit();
    });
}
