/** What the table of retries keeps of a write. */
export const WRITE_RESULT = {
  version: 1,
  previous: 0,
  revision: 0,
  found: false,
  committed: true,
  participants: 0,
  bucket: 0,
};
