// A queue of BullMQ. Any instance may run a job, and Socket.IO brings the result to the customer.
import { bullmqBackend } from '@kvsdb/client/bullmq';
import { socketIoAdapter } from '@kvsdb/client/socket-io';
import { Queue, setDefaultBackendFactory, Worker } from 'bullmq';
import { Server } from 'socket.io';

export async function startReceipts(kvs) {
  setDefaultBackendFactory(bullmqBackend(kvs));
  const defaultJobOptions = { attempts: 3, removeOnComplete: true, removeOnFail: 1000 };
  const queue = new Queue('receipts', { connection: {}, defaultJobOptions });
  // This creates the ordered namespace `bullmq`, which can also carry the messages of Socket.IO.
  await queue.waitUntilReady();

  const adapter = await socketIoAdapter(kvs.namespace('bullmq', { kind: 'ordered' }));
  const io = new Server({ adapter });
  io.on('connection', (socket) => {
    const { user } = socket.request.session;
    if (user === undefined) socket.disconnect();
    else socket.join(`user/${user}`);
  });

  // A real service would also send a mail.
  const send = async ({ data }) => void io.to(`user/${data.user}`).emit('receipt', data);
  const worker = new Worker('receipts', send, { connection: {} });
  return { queue, io, worker };
}
