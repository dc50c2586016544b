/** Rule bundles: the progress of their rollouts, what each one has changed, and its rollback. */
import { useState } from "preact/hooks";
import { change } from "../../api/client";
import { useData } from "../../api/data";
import { may, missingPermission } from "../../api/session";
import type { RuleBundle, RuleBundleDiff } from "../../api/types";
import { Dialog } from "../../components/dialog";
import { Loaded } from "../../components/states";
import { count, moment, plural, visible } from "../../format";
import { href, link } from "../../url";

/** The table lists this many of the newest bundles, and older bundles only while they are in use. */
const LATEST = 3;
/** The most lines of a diff that are shown. The first bundle of a pool adds thousands of lines. */
const LINES_MAX = 2_000;
const STATE_CLASSES: Record<string, string> = {
  active: "good",
  superseded: "dim",
  rolled_back: "bad",
};
const LINE_CLASSES: Record<string, string> = { "+": "good", "-": "bad", "@": "dim" };

export const isInUse = ({ state }: RuleBundle) => state !== "superseded" && state !== "rolled_back";

/** Lists the latest rule bundles and those in use, or on request all. The newest comes first. */
export function BundleTable({
  bundles,
  selected,
}: {
  bundles: RuleBundle[];
  selected: RuleBundle | undefined;
}) {
  const [showsAll, showAll] = useState(false);
  const shown = bundles.filter((bundle, index) => showsAll || index < LATEST || isInUse(bundle));

  return (
    <section class="bundles">
      <h2>
        Bundles <span class="dim">changed with tiercelctl rules push</span>{" "}
        {shown.length < bundles.length && (
          <button type="button" class="link" onClick={() => showAll(true)}>
            Show all {bundles.length}
          </button>
        )}
      </h2>
      <table>
        <thead>
          <tr>
            <th class="version">Bundle</th>
            <th class="pool">Pool</th>
            <th class="version">State</th>
            <th class="num alerts">Agents</th>
            <th class="last only-wide">Pushed</th>
            <th class="only-wide">Message</th>
          </tr>
        </thead>
        <tbody>
          {shown.map((bundle) => (
            <tr key={bundle.version} aria-selected={bundle === selected}>
              <td>
                <a href={href(link("/rules", { bundle: String(bundle.version) }))}>
                  Version {bundle.version}
                </a>
              </td>
              <td>{visible(bundle.selector || "default")}</td>
              <td class={STATE_CLASSES[bundle.state] ?? "warn"}>{bundle.state}</td>
              <td class={bundle.agents > 0 ? "num" : "num dim"}>{count(bundle.agents)}</td>
              <td class="quiet only-wide">{moment(bundle.at)}</td>
              <td class={`only-wide ${bundle.message ? "warn" : "dim"}`}>
                {visible(bundle.message || bundle.comment)}
              </td>
            </tr>
          ))}
        </tbody>
      </table>
    </section>
  );
}

/**
 * One version of the rule bundle, and its changes. `selector` chooses the nodes that get it (its
 * pool), and `canary` those that try it first. `failures` has the reason for each agent on which it
 * failed.
 */
export function BundleDetails({ bundle }: { bundle: RuleBundle }) {
  const { version, state, message, author, at, comment, selector, canary, failures } = bundle;
  const diff = useData<RuleBundleDiff>(`/v1/rule-bundles/${version}/diff`);

  return (
    <>
      <section>
        <h2 class="title">Version {version}</h2>
        <p class="quiet">
          Pushed by {visible(author)}, {moment(at)}
          {comment && `: ${visible(comment)}`}
          <br />
          Pool: {visible(selector || "default")}. Canary nodes: {visible(canary || "none")}.
        </p>
        <p>
          <b class={STATE_CLASSES[state] ?? "warn"}>{state}</b> {visible(message)}
        </p>
        {isInUse(bundle) && (
          <>
            {Object.entries(failures).map(([agent, reason]) => (
              <p key={agent} class="bad">
                {visible(`${agent}: ${reason}`)}
              </p>
            ))}
            <Rollback bundle={bundle} />
          </>
        )}
      </section>
      <section>
        <Loaded data={diff}>{(value) => <Diff {...value} />}</Loaded>
      </section>
    </>
  );
}

/** A button that rolls back a rule bundle after a confirmation. `agents` is how many use it. */
function Rollback({ bundle: { version, agents } }: { bundle: RuleBundle }) {
  const [isOpen, open] = useState(false);

  const rollBack = async () => {
    await change(
      `roll back version ${version}`,
      "POST",
      `/v1/rule-bundles/${version}/rollback`,
      {},
    );
    open(false);
  };

  return (
    <div class="rollback">
      <button
        type="button"
        disabled={!may("manage_rules")}
        title={missingPermission("manage_rules")}
        onClick={() => open(true)}
      >
        Roll back
      </button>
      {isOpen && (
        <Dialog
          title={`Roll back version ${version}?`}
          onClose={() => open(false)}
          onSubmit={rollBack}
        >
          <p>
            {plural(agents, "agent")} will use the previous rules. To use these rules again, push
            them again.
          </p>
          <div class="buttons">
            <button type="submit" class="main">
              Roll back
            </button>
            <button type="button" onClick={() => open(false)}>
              Cancel
            </button>
          </div>
        </Dialog>
      )}
    </div>
  );
}

/** Shows a unified diff of rule files. The first character of a line decides its colour. */
function Diff({ version, previous, diff }: RuleBundleDiff) {
  // The `---` and `+++` lines of a file have the same name, so only the `+++` line is kept.
  const lines = diff.split("\n").filter((line) => line && !line.startsWith("--- "));

  return (
    <>
      <h2>{previous ? `Changes since version ${previous}` : "Content"}</h2>
      <pre class="diff">
        {lines.slice(0, LINES_MAX).map((line, index) =>
          line.startsWith("+++ ") ? (
            <b key={index}>{visible(line.slice("+++ ".length))}</b>
          ) : (
            <span key={index} class={LINE_CLASSES[line.charAt(0)]}>
              {visible(line)}
            </span>
          ),
        )}
      </pre>
      {lines.length === 0 && <p class="dim">The files are the same.</p>}
      {lines.length > LINES_MAX && (
        <p class="dim">
          <code>tiercelctl rules diff {version}</code> shows all lines.
        </p>
      )}
    </>
  );
}
