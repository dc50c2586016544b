/** The Activity page: what an origin did around a journal entry, or after an SSH connection. */
import { useEffect, useRef, useState } from "preact/hooks";
import { useActivity } from "../../api/activity";
import { change } from "../../api/client";
import type { ActivityMatch, ActivitySearch, FlaggedEntry, JournalExcerpt } from "../../api/types";
import { CommandEffects, CommandLine } from "../../components/activity/command";
import { JournalResults, originName } from "../../components/activity/journal-results";
import { Dialog } from "../../components/dialog";
import { Message, Placeholder } from "../../components/states";
import { clock, day, sanitize } from "../../format";
import { activityUrl, href, incidentUrl, navigate, param, params } from "../../url";
import "./activity.css";

/** `CLIENT->SERVER@TIME`. Checking the form keeps links from starting arbitrary searches. */
const CONNECTION = /^([\da-f.:[\]]+)->([\da-f.:[\]]+)@\d+$/;

export function ActivityPage() {
  const connection = CONNECTION.exec(param("ssh"));
  return (
    <main class="activity-page" key={params.value.toString()}>
      {connection ? <Logins connection={connection} /> : <Excerpt />}
    </main>
  );
}

/** Opens a connection's login, or lists the candidates unless exactly one is certain. */
function Logins({ connection: [text, client, server] }: { connection: RegExpExecArray }) {
  const reply = useActivity<ActivitySearch>("search", { text });
  const matches = reply.value?.matches;
  useEffect(() => {
    const login = matches?.length === 1 && matches[0];
    if (login && !login.uncertain) navigate(activityUrl(login.hostname, login.entry), true);
  }, [matches]);

  return (
    <>
      <h1>
        SSH connection from {client} to {server}
      </h1>
      <JournalResults reply={reply} />
      {matches?.length === 0 && (
        <p class="quiet">
          The login may have failed or run no commands. Its host may also be unmonitored, or its
          journal may not cover that time.
        </p>
      )}
    </>
  );
}

function Excerpt() {
  const hostname = param("host");
  const { value, error } = useActivity<JournalExcerpt>("excerpt", {
    hostname,
    entry: param("entry"),
  });
  const hitRow = useRef<HTMLLIElement>(null);
  useEffect(() => {
    hitRow.current?.scrollIntoView({ block: "center" });
  }, [value]);

  if (error)
    return (
      <Message title="Couldn't read this activity">
        <p>{sanitize(error)}</p>
      </Message>
    );
  if (!value) return <Placeholder />;

  const { hit, commands, hit_index, gaps, earlier, later } = value;
  return (
    <>
      <Heading hit={hit} />
      {earlier && <a href={href(activityUrl(hostname, earlier))}>Earlier activity</a>}
      <ol class="entries">
        {commands.map((command, index) => (
          <li
            key={index}
            ref={index === hit_index ? hitRow : null}
            class={index === hit_index ? "highlighted" : "without-alert"}
          >
            <time dateTime={command.time} title={`${command.time} (UTC)`}>
              {clock(command.time)}
            </time>
            <div>
              <CommandLine command={command} annotations={[command.user]} />
              <CommandEffects command={command} />
            </div>
          </li>
        ))}
      </ol>
      {later && <a href={href(activityUrl(hostname, later))}>Later activity</a>}
      {gaps.map((gap) => (
        <p key={gap} class="quiet">
          {sanitize(gap)}
        </p>
      ))}
    </>
  );
}

function Heading({ hit }: { hit: ActivityMatch }) {
  const [isFlagging, setFlagging] = useState(false);
  return (
    <header>
      <div class="page-head">
        <h1>{originName(hit)}</h1>
        <span class="end">
          {hit.incident && (
            <a class="button" href={href(incidentUrl(hit.incident))}>
              View incident
            </a>
          )}
          <button
            type="button"
            class={hit.incident ? "" : "main"}
            onClick={() => setFlagging(true)}
          >
            Report as incident
          </button>
        </span>
      </div>
      <p class="quiet">
        Activity around {clock(hit.last_seen)} on {day(hit.last_seen)}, from the host's journal.
        Alerts aren't shown here.
      </p>
      {isFlagging && <FlagDialog hit={hit} onClose={() => setFlagging(false)} />}
    </header>
  );
}

function FlagDialog({ hit, onClose }: { hit: ActivityMatch; onClose: () => void }) {
  const [isSending, setSending] = useState(false);
  const flag = async () => {
    setSending(true);
    const body = { hostname: hit.hostname, entry: hit.entry };
    const flagged = await change<FlaggedEntry>(
      "report the activity",
      "POST",
      "/v1/activity/flag",
      body,
    );
    setSending(false);
    if (flagged) navigate(incidentUrl(flagged.incident));
  };

  return (
    <Dialog title="Report as incident" onClose={onClose} onSubmit={flag}>
      <p>
        <code>{sanitize(hit.activity)}</code>
      </p>
      <p>
        This raises a Warning alert in your name, which notifies receivers as usual. It opens an
        incident for {originName(hit)}, or joins the ongoing one. No process is stopped until
        someone asks for it.
      </p>
      <div class="buttons">
        <button type="submit" class="main" disabled={isSending}>
          Report
        </button>
        <button type="button" onClick={onClose}>
          Cancel
        </button>
      </div>
    </Dialog>
  );
}
