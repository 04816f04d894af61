import type { View } from '../../core/view/view.js';
import { closedError } from '../signals.js';

/**
 * The newest view of a client. It never returns to an older epoch (V1). The first view binds the
 * client to its cluster, which every later call names (I1).
 */
export class ViewCache {
  view: View | null = null;
  closed = false;
  private readonly listeners = new Set<(view: View) => void>();

  /** '' before the first view. */
  get clusterId(): string {
    return this.view?.clusterId ?? '';
  }

  watch(onView: (view: View) => void): () => void {
    this.assertOpen();
    this.listeners.add(onView);
    if (this.view !== null) onView(this.view);
    return () => this.listeners.delete(onView);
  }

  take(view: View): void {
    const present = this.view;
    if (present !== null && (view.epoch <= present.epoch || view.clusterId !== present.clusterId))
      return;
    this.view = view;
    for (const listener of this.listeners) listener(view);
  }

  assertOpen(): void {
    if (this.closed) throw closedError();
  }
}
