import { expect, test } from '@jest/globals';

import { changeFields, changeLine } from '../../src/cli/client/view-change.js';
import { ViewChangeStatus } from '../../src/wire/gen/kvs/v1/leader.js';

test.each([0, 4])('the check before a release shows its progress after %i copies', (replicas) => {
  const change = ViewChangeStatus.create({
    phase: 'dropping',
    replicasPlanned: replicas,
    replicasMoved: replicas,
    recordsChecked: 250,
    recordsToCheck: 1000,
  });
  expect(changeLine(change)).toBe(
    'checking █████··············· 250 of 1,000 records read (25 %) before former copies are deleted',
  );
  expect(changeFields(change)).toMatchObject({ records_checked: 250, records_to_check: 1000 });
});
