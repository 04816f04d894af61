import { execFile } from 'node:child_process';
import process from 'node:process';

import type { Logger } from '../../runtime/logger.js';

/**
 * Reports a state to the service manager that set `NOTIFY_SOCKET` (sd_notify(3)). Node.js has no
 * Unix datagram sockets, so `systemd-notify` sends it, and the unit needs `NotifyAccess=all`.
 */
export function notifyManager(state: 'READY=1' | 'STOPPING=1', log: Logger): void {
  if (process.env['NOTIFY_SOCKET'] === undefined) return;
  execFile('systemd-notify', [state], (error) => {
    if (error === null) return;
    const why = error.message.trim().replaceAll(/\s*\n\s*/g, ' ');
    log.warn(
      `the service manager was not notified of ${state}: ${why}; in the systemd unit, ` +
        'use Type=exec instead of Type=notify',
    );
  });
}
