// Preloaded into a process: its wall clock is ahead by the milliseconds in the file that
// `SHIFT_FILE` names. A change while the process is stopped has the effect of a suspended machine.
import { readFileSync } from 'node:fs';
import process from 'node:process';

const real = Date.now.bind(Date);
Date.now = () => real() + Number(readFileSync(process.env.SHIFT_FILE, 'utf8'));
