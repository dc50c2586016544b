/** Tests the current routes with an alert of the history. */
import { useState } from "preact/hooks";
import { query } from "../../api/client";
import { useData } from "../../api/data";
import type { MatchedRoute, RouteTest as Result } from "../../api/types";
import { Loaded } from "../../components/states";
import { duration, moment, title, visible } from "../../format";
import { routeName } from "./routes";

/** Returns the ID from a link to an alert. An ID without a link is returned as it is. */
function alertIdOf(text: string): string {
  return text.replace(/^.*(\/alerts\/|[?&]open=)/, "").replace(/[&#].*/, "");
}

/**
 * Asks for a stored alert, and shows its outcome and its routes under the current configuration.
 */
export function RouteTest() {
  const [id, setId] = useState("");
  const result = useData<Result>(id ? query("/v1/routes/test", { alert: id }) : null);

  return (
    <section>
      <h2>
        Test routing <span class="dim">which receivers an alert would reach now</span>
      </h2>
      <form
        class="route-test"
        onSubmit={(event) => {
          event.preventDefault();
          const text = String(new FormData(event.currentTarget).get("id")).trim();
          setId(alertIdOf(text));
        }}
      >
        <input
          name="id"
          aria-label="ID or link of an alert"
          placeholder="ID or link of an alert"
          required
        />
        <button type="submit">Test</button>
      </form>
      {id && (
        <Loaded data={result}>
          {(value) => (
            <>
              <p>
                <b>{title(value.outcome)}</b>: {visible(value.rule)} on {visible(value.resource)}
              </p>
              <ul class="routes">
                {value.routes.map((route) => (
                  <RouteRow key={route.receiver + route.path.join()} route={route} />
                ))}
              </ul>
            </>
          )}
        </Loaded>
      )}
    </section>
  );
}

function RouteRow({ route: { path, receiver, group, notified_at } }: { route: MatchedRoute }) {
  const labels = Object.entries(group?.labels ?? {}).map(([name, value]) => `${name} ${value}`);
  return (
    <li>
      <code>{routeName(path)}</code>
      <b>{visible(receiver)}</b>
      <span class="quiet">
        {group
          ? `grouped by ${visible(labels.join(", "))}; group_wait ${duration(group.wait_ms)}`
          : "no grouping, sent immediately"}
        {notified_at && `; next notification ${moment(notified_at)}`}
      </span>
    </li>
  );
}
