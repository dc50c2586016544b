import type { Receiver } from "../../api/types";

/** Returns whether the aggregator reports a receiver as degraded or failed. */
export function isFailing({ health }: Receiver): boolean {
  return health !== null && health.state !== "ok";
}
