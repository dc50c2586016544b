/** The routes in the order of evaluation, with the alerts that each one selects. */
import { useData } from "../../api/data";
import type { Routes as RoutesType } from "../../api/types";
import { Loaded } from "../../components/states";
import { count, plural, visible } from "../../format";

/**
 * Lists the routes, each with the number of recent alerts that it matches. If the counts are not
 * `complete`, they cover only the latest alerts instead of 24 h.
 */
export function Routes() {
  const routes = useData<RoutesType>("/v1/routes");
  const { complete, alerts } = routes.value ?? { complete: true, alerts: 0 };
  return (
    <section>
      <h2>
        Routes{" "}
        <span class="dim">
          {complete ? "alerts in the last 24 h" : `of the latest ${plural(alerts, "alert")}`}
        </span>
      </h2>
      <Loaded data={routes}>
        {({ routes: all }) => (
          <ul class="routes all">
            {all.map((route) => (
              <li key={route.receiver + route.path.join()}>
                <code>{routeName(route.path)}</code>
                <b>{visible(route.receiver)}</b>
                <span class="num">{count(route.alerts)}</span>
                <span class="quiet">
                  {route.group_by
                    ? `grouped by ${visible(route.group_by.join(", ")) || "nothing"}`
                    : "sent immediately"}
                  {route.continue && "; continue"}
                </span>
              </li>
            ))}
          </ul>
        )}
      </Loaded>
    </section>
  );
}

export function routeName(path: string[]): string {
  return path.filter(Boolean).map(visible).join(" → ") || "default route";
}
