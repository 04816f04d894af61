export {
  type BackupOptions,
  type BackupResult,
  type EmbeddedClient,
  open,
  type OpenOptions,
} from './open.js';
