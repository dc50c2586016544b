/** The routes in evaluation order. */
import { useData } from "../../api/data";
import type { Routes as RoutesType } from "../../api/types";
import { Loader } from "../../components/states";
import { count, plural, sanitize } from "../../format";

/**
 * Lists each route with the number of recent alerts it matches. If `complete` is false, the counts
 * cover only the latest alerts instead of the full 24 hours.
 */
export function Routes() {
  const routes = useData<RoutesType>("/v1/routes");
  const { complete, alerts } = routes.value ?? { complete: true, alerts: 0 };
  return (
    <section>
      <h2>
        Routes{" "}
        <span class="dim">
          {complete
            ? "alerts in the last 24 hours"
            : `based on the latest ${plural(alerts, "alert")}`}
        </span>
      </h2>
      <Loader data={routes}>
        {({ routes: all }) => (
          <ul class="routes all">
            {all.map((route) => (
              <li key={route.receiver + route.path.join()}>
                <code>{routeName(route.path)}</code>
                <b>{sanitize(route.receiver)}</b>
                <span class="num">{count(route.alerts)}</span>
                <span class="quiet">
                  {route.group_by
                    ? `grouped by ${sanitize(route.group_by.join(", ")) || "nothing"}`
                    : "sent immediately"}
                  {route.continue && "; continue"}
                </span>
              </li>
            ))}
          </ul>
        )}
      </Loader>
    </section>
  );
}

export function routeName(path: string[]): string {
  return path.filter(Boolean).map(sanitize).join(" → ") || "default route";
}
