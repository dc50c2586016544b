/** Registers a new member and shows its join token. */
import { useState } from "preact/hooks";
import { reasonOf, request, revision } from "../../api/client";
import type { ClusterChange } from "../../api/types";
import { Dialog } from "../../components/dialog";
import { Secret } from "../../components/secret";

const FIELDS = [
  ["name", "Name in its certificate", "aggregator-4"],
  ["raft", "Address for other nodes", "aggregator-4.example.org:5051"],
  ["ingest", "Address for agents", "aggregator-4.example.org:5050"],
];

/**
 * A dialog in two steps: it asks for the name and the addresses of a new node, and then shows how
 * the node joins with its token. `added` is the server's response, once there is one.
 */
export function AddNode({ onClose }: { onClose: () => void }) {
  const [added, setAdded] = useState<ClusterChange | null>(null);
  const [error, setError] = useState("");

  const submit = async (data: FormData) => {
    try {
      setAdded(
        await request<ClusterChange>("POST", "/v1/cluster/members", Object.fromEntries(data)),
      );

      // This makes the page behind the dialog load its data again.
      revision.value++;
    } catch (failure) {
      setError(reasonOf(failure));
    }
  };

  return (
    <Dialog title="Add node" onClose={onClose} onSubmit={submit}>
      {added ? (
        <NextSteps added={added} />
      ) : (
        FIELDS.map(([name, label, example]) => (
          <label key={name} class="field">
            <span>{label}</span>
            <input name={name} placeholder={example} spellcheck={false} required />
          </label>
        ))
      )}
      {error && !added && (
        <p class="field bad" role="alert">
          {error}
        </p>
      )}
      <div class="buttons">
        {!added && (
          <button type="submit" class="main">
            Create join token
          </button>
        )}
        <button type="button" onClick={onClose}>
          {added ? "Close" : "Cancel"}
        </button>
      </div>
    </Dialog>
  );
}

function NextSteps({ added }: { added: ClusterChange }) {
  return (
    <>
      <Secret
        name="The join token is valid for 24 h and shown only once:"
        text={added.token ?? ""}
      />
      <p class="field">
        Save it in a file on the new node, set <code>cluster.join.token_file</code> in its
        aggregator.yaml, and start the node. Then run{" "}
        <code>tiercelctl cluster promote {added.node} --wait</code> to make it a voter.
      </p>
    </>
  );
}
