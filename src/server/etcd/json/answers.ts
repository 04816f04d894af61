import { STATUS_CODES } from 'node:http';

/** The HTTP status of each gRPC status, by its number (google/rpc/code.proto). */
const HTTP_STATUS = [
  200, 499, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 501, 500, 503, 500, 401,
];

export function httpStatusOf(code: number): number {
  return HTTP_STATUS[code] ?? 500;
}

/** Returns the body of a failed unary call. Clients read the text from either field. */
export function errorText(code: number, message: string): string {
  return JSON.stringify({ error: message, message, code });
}

/** Returns the last line of a failed stream. Builds of etcd 3.5 differ in the name of the code. */
export function errorLine(code: number, message: string): string {
  const http = httpStatusOf(code);
  const error = {
    grpc_code: code,
    http_code: http,
    message,
    http_status: STATUS_CODES[http],
    code,
  };
  return `${JSON.stringify({ error })}\n`;
}
