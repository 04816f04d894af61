export const RECORDS = 2000;
export const VALUE_BYTES = 128;
export const HANDS = 32;
