/** Global banners for connection loss, leader loss, stale data and failed writes. */
import { changeError, refreshCount, staleAt, unavailableSince } from "../api/client";
import { clusterStatus } from "../api/status";
import { clock } from "../format";
import { href } from "../url";
import { Notice } from "./states";

export function Banners() {
  const status = clusterStatus.value;
  return (
    <div class="banners">
      {unavailableSince.value !== null && (
        <Notice>
          <p>
            <b>The aggregator stopped responding at {clock(unavailableSince.value)}.</b> Showing the
            last known data. Retrying…
          </p>
          <button type="button" class="link" onClick={() => refreshCount.value++}>
            Retry now
          </button>
        </Notice>
      )}
      {status && status.leader === null && (
        <Notice>
          <p>
            <b>The cluster has no leader.</b> It is read-only until a majority of members are
            available, so you can't triage incidents or silence alerts.
          </p>
          <a href={href("/cluster")}>Cluster</a>
        </Notice>
      )}
      {staleAt.value !== null && status?.leader !== null && (
        <Notice>
          <p>
            <b>This member could not catch up with the leader at {clock(staleAt.value)}.</b> Data
            may be out of date.
          </p>
          <button
            type="button"
            class="link"
            onClick={() => {
              staleAt.value = null;
              refreshCount.value++;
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
