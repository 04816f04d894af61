import { readFileSync } from 'node:fs';

/** The code blocks of a page of the documentation, for tests that run them. */
export class Page {
  readonly text: string;
  private readonly blocks: { heading: string; code: string; isUsed: boolean }[] = [];

  /** Takes a path from the root of the checkout. */
  constructor(private readonly path: string) {
    this.text = readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8');
    let heading = '';
    for (const [, title, code] of this.text.matchAll(/^#+ (.*)|^ *```.*\n([^]*?)^ *```/gm)) {
      if (title === undefined) this.blocks.push({ heading, code: code!, isUsed: false });
      else heading = title;
    }
  }

  /** Returns a block below a heading, counted from 0. */
  commands(heading: string, index = 0): string {
    const block = this.blocks.filter((one) => one.heading === heading)[index];
    if (block === undefined) throw new Error(`${this.path} has no block ${index} in "${heading}"`);
    block.isUsed = true;
    return block.code;
  }

  unused(): string[] {
    return this.blocks.filter(({ isUsed }) => !isUsed).map(({ code }) => code);
  }
}
