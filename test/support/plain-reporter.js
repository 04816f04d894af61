import process from 'node:process';

/** Ends the output with one line that any CI can read: `12 passed, 0 failed`. */
export default class PlainReporter {
  constructor({ testNamePattern }) {
    this.isFiltered = Boolean(testNamePattern);
  }

  onRunComplete(_contexts, results) {
    // A file that could not even be loaded holds no counted tests, yet it is a failure.
    const failed = results.numFailedTests + results.numRuntimeErrorTestSuites;
    const skipped = results.testResults
      .flatMap((file) => file.testResults)
      .filter(({ status }) => status === 'pending' || status === 'todo');
    const names = process.env.CI ? skipped.map(({ fullName }) => `  ${fullName}\n`).join('') : '';
    const left =
      skipped.length > 0 && !this.isFiltered
        ? `${skipped.length} skipped: they need what this machine lacks\n${names}`
        : '';
    const counts = `${results.numPassedTests} passed, ${failed} failed\n`;
    // Jest's own summary is printed after every reporter has run.
    process.once('exit', () => process.stdout.write(`${left}${counts}`));
  }
}
