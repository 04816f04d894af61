import type { OperatorRefusal } from '../core/view-leader/operator-refusal.js';
import type { Preview, PreviewAnswer } from '../core/view-leader/rebalance/preview.js';
import type { LeaderDriver } from './driver.js';
import type { ServerCall, UnaryHandler } from '../transport/grpc/handlers.js';

/**
 * Wraps a handler, so that its calls are refused unless the view leader is active and ready. The
 * handler returns the response, or a refusal.
 */
export type WhenReady = <Request, Response extends object>(
  handle: (
    driver: LeaderDriver,
    call: ServerCall<Request>,
  ) => Answer<Response> | Promise<Answer<Response>>,
) => UnaryHandler<Request, Response>;

export type Answer<Response> = NoInfer<Response> | OperatorRefusal;

/** Returns the response with a preview, or the reason why there is none. */
export function withPreview<Response>(
  response: Response,
  answer: PreviewAnswer,
): Answer<Response & { preview: Preview }> {
  return answer.ok ? { ...response, preview: answer.preview } : answer;
}
