import type { LocalCluster } from '../../../src/tools/harness/local-cluster.js';

export async function run(
  cluster: LocalCluster,
  ...args: string[]
): Promise<Record<string, unknown>> {
  const { code, stdout, stderr } = await cluster.client([...args, '-o', 'json']);
  if (code !== 0) throw new Error(`${args.join(' ')} ended with ${code}: ${stderr}`);
  return JSON.parse(stdout.toString()) as Record<string, unknown>;
}
