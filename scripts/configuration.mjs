// Writes docs/configuration.md from the option definitions of the daemons and of kvs-client.
//
//   make build && node scripts/configuration.mjs
import { execFileSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

const root = fileURLToPath(new URL('..', import.meta.url));

function help(program) {
  const env = { PATH: process.env.PATH, COLUMNS: '100', NO_COLOR: '1' };
  const args = [`bin/${program}.js`, '--help'];
  return execFileSync(process.execPath, args, { cwd: root, env, encoding: 'utf8' }).trimEnd();
}

const parts = ['kvs-viewleader', 'kvs-server', 'kvs-client'].map(
  (program) => `## ${program}\n\n\`\`\`text\n${help(program)}\n\`\`\`\n`,
);
writeFileSync(
  `${root}docs/configuration.md`,
  `# Configuration

What \`--help\` of each program prints; \`node scripts/configuration.mjs\` writes this page.

Every option of the daemons except \`--dev\`, and every global option of \`kvs-client\` except \`--data-dir\`, has a variable: \`--data-dir\` is \`KVS_DATA_DIR\`. \`--config FILE\` reads the same names from a YAML file. A flag beats the variable, and the variable beats the file. \`--check-config\` of a daemon checks them without starting. Each program warns of a \`KVS_\` variable that none of the three reads.

Options that say "fixed" belong to the cluster from its founding on. Others of the view leader are settings of the cluster, too: \`kvs-client settings\` shows and changes them while it runs.

${parts.join('\n')}`,
);
