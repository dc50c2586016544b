/** Lists recent configuration versions, without their content, which may include secrets. */
import { useData } from "../../api/data";
import type { ConfigVersions as Versions } from "../../api/types";
import { Loader } from "../../components/states";
import { sanitize, shortTime } from "../../format";

const SHOWN_MAX = 5;

export function ConfigVersions() {
  const versions = useData<Versions>("/v1/config/versions");
  return (
    <section class="config-versions">
      <h2>Configuration</h2>
      <Loader data={versions} rows={2}>
        {({ versions: list }) => (
          <ul>
            {list.slice(0, SHOWN_MAX).map(({ version, at, author, changes }) => (
              <li key={version}>
                <span class="dim">{shortTime(at)}</span> <b>{sanitize(author)}</b> version {version}
                {changes && `: ${sanitize(changes)}`}
              </li>
            ))}
          </ul>
        )}
      </Loader>
    </section>
  );
}
