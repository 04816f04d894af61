export { open, type OpenOptions } from './open.js';
