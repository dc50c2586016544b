/** Lists who changed routes and receivers. The configuration is not shown: it can hold secrets. */
import { useData } from "../../api/data";
import type { ConfigVersions as Versions } from "../../api/types";
import { Loaded } from "../../components/states";
import { moment, visible } from "../../format";

const SHOWN_MAX = 5;

export function ConfigVersions() {
  const versions = useData<Versions>("/v1/config/versions");
  return (
    <section class="config-versions">
      <h2>
        Configuration <span class="dim">changed with tiercelctl config</span>
      </h2>
      <Loaded data={versions} rows={2}>
        {({ versions: list }) => (
          <ul>
            {list.slice(0, SHOWN_MAX).map(({ version, at, author, changes }) => (
              <li key={version}>
                <span class="dim">{moment(at)}</span> <b>{visible(author)}</b> version {version}
                {changes && `: ${visible(changes)}`}
              </li>
            ))}
          </ul>
        )}
      </Loaded>
    </section>
  );
}
