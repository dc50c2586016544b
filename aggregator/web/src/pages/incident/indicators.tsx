/** The Indicators section, with its fleet-wide journal search. */
import { useState } from "preact/hooks";
import { postActivity, type Reply } from "../../api/activity";
import { can, missingPermission } from "../../api/session";
import type { ActivitySearch, Indicator } from "../../api/types";
import { JournalResults } from "../../components/activity/journal-results";
import { plural, sanitize, sent } from "../../format";

const INDICATOR_LABELS = { hash: "SHA-256", url: "URL", domain: "Domain", address: "Address" };

/** Indicators common to every host, such as the hash of `cat`, are collapsed by default. */
export function Indicators({ indicators }: { indicators: Indicator[] }) {
  const [isExpanded, setExpanded] = useState(false);
  if (indicators.length === 0) return null;

  const shown = indicators.filter(({ routine }) => isExpanded || !routine);
  const copyAll = () => navigator.clipboard.writeText(shown.map(({ value }) => value).join("\n"));

  return (
    <section class="indicators labeled">
      <h2>
        Indicators
        {shown.length > 1 && (
          <button type="button" class="link" onClick={copyAll}>
            Copy all
          </button>
        )}
      </h2>
      <dl>
        {shown.map((indicator) => (
          <IndicatorRow key={indicator.value} indicator={indicator} />
        ))}
      </dl>
      {shown.length < indicators.length && (
        <button type="button" class="link" onClick={() => setExpanded(true)}>
          Show {plural(indicators.length - shown.length, "common system indicator")}
        </button>
      )}
    </section>
  );
}

function IndicatorRow({ indicator }: { indicator: Indicator }) {
  const { kind, value, source, bytes_sent } = indicator;
  const details = bytes_sent ? `${source}, ${sent(bytes_sent)}` : source;
  const [reply, setReply] = useState<Reply<ActivitySearch> | null>(null);
  const isSearching = reply !== null && !reply.value && !reply.error;

  const search = async () => {
    setReply({});
    setReply(await postActivity("search", { text: value }));
  };

  return (
    <div>
      <dt>{INDICATOR_LABELS[kind]}</dt>
      <dd>
        <code>{sanitize(value)}</code> <span class="dim">{sanitize(details)}</span>{" "}
        <span class="actions">
          <button type="button" class="link" onClick={() => navigator.clipboard.writeText(value)}>
            Copy
          </button>
          <button
            type="button"
            class="link"
            disabled={isSearching || !can("search_activity")}
            title={missingPermission("search_activity")}
            onClick={search}
          >
            Where else?
          </button>
        </span>
        <div role="status">{reply && <JournalResults reply={reply} />}</div>
      </dd>
    </div>
  );
}
