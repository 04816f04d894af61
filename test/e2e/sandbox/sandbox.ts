// A place for real container engines: see sandbox.sh.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync } from 'node:fs';
import { homedir, tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

import { describe } from '@jest/globals';

import { output, programPath } from '../../../src/tools/harness/spawned.js';
import { describeWith } from '../view-stores/shared.js';

const SCRIPT = fileURLToPath(new URL('sandbox.sh', import.meta.url));

/** Skips the tests without root or without one of the programs, except in CI. */
export function describeInSandbox(...programs: string[]): typeof describe.skip {
  const isAllowed = process.getuid?.() === 0 || process.env['CI'];
  return isAllowed ? describeWith('catatonit', 'node26', 'podman', ...programs) : describe.skip;
}

export class Sandbox {
  /** The home and working directory of scripts. It has the same path outside. */
  readonly directory = mkdtempSync(join(tmpdir(), 'kvs-sandbox-'));
  /** Detached, so that it still cleans up after a signal to the process group of the tests. */
  private readonly keeper = spawn(SCRIPT, ['open', this.directory], {
    stdio: ['pipe', 'pipe', 'inherit'],
    detached: true,
  });
  private readonly exited = once(this.keeper, 'exit');

  static async start(): Promise<Sandbox> {
    const sandbox = new Sandbox();
    await Promise.race([once(sandbox.keeper.stdout, 'data'), sandbox.exited]);
    if (sandbox.keeper.exitCode !== null) throw new Error('the sandbox did not start');
    return sandbox;
  }

  /** Runs Bash, and returns its standard output. Rejects if any command fails. */
  run(script: string): Promise<string> {
    return output(SCRIPT, ['run', this.directory, script]);
  }

  /** Gives Podman the base image of `.ci/install`, and its builds the caches of npm and kvs. */
  async preparePodman(): Promise<void> {
    const npm = async (name: string): Promise<string> =>
      (await output('npm', ['config', 'get', name])).trim();
    const built = join(process.env['XDG_CACHE_HOME'] || join(homedir(), '.cache'), 'kvs');
    await this.run(`
mkdir -p "${built}"
cat >npmrc <<END
offline=true
registry=${await npm('registry')}
END
cat >storage.conf <<END
[storage]
driver = "overlay"
graphroot = "$PWD/images"
runroot = "/run/containers"
END
cat >containers.conf <<END
[containers]
default_sysctls = []
default_ulimits = ["nofile=$(ulimit -Hn)", "nproc=$(ulimit -Hu | sed s/unlimited/-1/)"]
netns = "host"
volumes = ["${await npm('cache')}:/root/.npm:O", "$PWD/npmrc:/root/.npmrc:ro", "${built}:/root/.cache/kvs:ro"]
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
compression_format = "zstd"
image_copy_tmp_dir = "storage"
END
podman import --change 'ENV PATH=/usr/local/bin:/usr/bin' --change 'ENV OPENSSL_CONF=/dev/null' \
  "${join(programPath('node26')!, '../../node26.tar')}" docker.io/library/node:26-slim`);
  }

  async stop(): Promise<void> {
    this.keeper.stdin.end();
    await this.exited;
  }
}
