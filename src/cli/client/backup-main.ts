// `kvs-client`, for the backups of an embedded store. Bundlers cannot follow the imports of `bin`.
import { addRoute } from '../../embedded/owner.js';
import { main as runClient } from './client-main.js';

export function main([name = '', folder = '', ...args]: string[]): Promise<number> {
  addRoute({ name, folder });
  return runClient(args);
}
