/** Tests the current routes against a stored alert. */
import { useState } from "preact/hooks";
import { query } from "../../api/client";
import { useData } from "../../api/data";
import type { MatchedRoute, RouteTest as Result } from "../../api/types";
import { Loader } from "../../components/states";
import { duration, humanize, sanitize, shortTime } from "../../format";
import { routeName } from "./routes";

/** Extracts the ID from an alert link. A bare ID is returned unchanged. */
function parseAlertId(text: string): string {
  return text.replace(/^.*(\/alerts\/|[?&]open=)/, "").replace(/[&#].*/, "");
}

/** Prompts for an alert and shows its outcome and routes under the current configuration. */
export function RouteTest() {
  const [id, setId] = useState("");
  const result = useData<Result>(id ? query("/v1/routes/test", { alert: id }) : null);

  return (
    <section>
      <h2>
        Test routing <span class="dim">see which receivers an alert would reach now</span>
      </h2>
      <form
        class="route-test"
        onSubmit={(event) => {
          event.preventDefault();
          const text = String(new FormData(event.currentTarget).get("id")).trim();
          setId(parseAlertId(text));
        }}
      >
        <input name="id" aria-label="Alert ID or link" placeholder="Alert ID or link" required />
        <button type="submit">Test</button>
      </form>
      {id && (
        <Loader data={result}>
          {(value) => (
            <>
              <p>
                <b>{humanize(value.outcome)}</b>: {sanitize(value.rule)} on{" "}
                {sanitize(value.resource)}
              </p>
              <ul class="routes">
                {value.routes.map((route) => (
                  <RouteRow key={route.receiver + route.path.join()} route={route} />
                ))}
              </ul>
            </>
          )}
        </Loader>
      )}
    </section>
  );
}

function RouteRow({ route: { path, receiver, group, notified_at } }: { route: MatchedRoute }) {
  const labels = Object.entries(group?.labels ?? {}).map(([name, value]) => `${name} ${value}`);
  return (
    <li>
      <code>{routeName(path)}</code>
      <b>{sanitize(receiver)}</b>
      <span class="quiet">
        {group
          ? `grouped by ${sanitize(labels.join(", "))}; group_wait ${duration(group.wait_ms)}`
          : "no grouping, sent immediately"}
        {notified_at && `; next notification ${shortTime(notified_at)}`}
      </span>
    </li>
  );
}
