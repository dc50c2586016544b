/** Banners above every page: no connection, no leader, stale data, and a change that failed. */
import { changeError, revision, staleAt, unavailableSince } from "../api/client";
import { clusterStatus } from "../api/status";
import { clock } from "../format";
import { href } from "../url";
import { Notice } from "./states";

/**
 * Shows notices about an unavailable aggregator or leader, and about a change that failed.
 * Incrementing `revision` makes all components load their data again. `unavailableSince`, `staleAt`
 * and `changeError` are signals that the API client sets.
 */
export function Banners() {
  const status = clusterStatus.value;
  return (
    <div class="banners">
      {unavailableSince.value !== null && (
        <Notice>
          <p>
            <b>The aggregator is not responding since {clock(unavailableSince.value)}.</b> Data
            shown is from that time. Retrying.
          </p>
          <button type="button" class="link" onClick={() => revision.value++}>
            Retry now
          </button>
        </Notice>
      )}
      {status && status.leader === null && (
        <Notice>
          <p>
            <b>The cluster has no leader.</b> Read-only until a majority of its members is available:
            incidents cannot be decided, and alerts cannot be silenced.
          </p>
          <a href={href("/cluster")}>Cluster</a>
        </Notice>
      )}
      {staleAt.value !== null && status?.leader !== null && (
        <Notice>
          <p>
            <b>The leader did not respond at {clock(staleAt.value)}.</b> Data shown may be out of
            date.
          </p>
          <button
            type="button"
            class="link"
            onClick={() => {
              staleAt.value = null;
              revision.value++;
            }}
          >
            Reload
          </button>
        </Notice>
      )}
      {changeError.value && (
        <Notice kind="critical">
          <p role="alert">{changeError.value}</p>
          <button
            type="button"
            class="link"
            onClick={() => {
              changeError.value = "";
            }}
          >
            Close
          </button>
        </Notice>
      )}
    </div>
  );
}
