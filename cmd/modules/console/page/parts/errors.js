// Says what a failed call means, and what to do about it.
import { ApiError } from "../lib/api.js";
import { sentence } from "../lib/format.js";

/** @param {unknown} error @returns {{title: string, detail: string, remedy: string}} */
export function explainError(error) {
  if (!(error instanceof ApiError)) {
    return { title: "This view has failed.", detail: sentence(String(error)), remedy: "Reload the page." };
  }
  const detail = sentence(error.message);
  const isDirect = location.protocol === "https:";
  if (error.status === 0 && !isDirect) {
    return { title: "The console is not running.", detail: "", remedy: "Run weft console again, and open its new link." };
  }
  if (error.status === 0 || error.status === 502 || error.status === 504) {
    const other = isDirect ? " If the mesh has other servers, weft console --direct prints a link to one." : "";
    return {
      title: "The server does not answer.",
      detail: error.status ? detail : "",
      remedy: `Traffic goes on with the rules that the agents have. Run systemctl status weft-server on its machine.${other}`,
    };
  }
  /** @type {Record<number, [string, string]>} */
  const known = {
    403: ["Your role does not allow this.", "An administrator can give you another credential."],
    404: ["Not found.", "It may have been renamed or removed."],
    412: ["Somebody else has made a change.", "Look at the preview again."],
    503: ["The server cannot do this now.", "See Servers and Problems."],
  };
  const [title, remedy] = known[error.status] ?? ["The server has refused this.", ""];
  return { title, detail, remedy };
}

/** Is it unknown whether a change that ended like this was made? @param {unknown} error */
export function isUndecided(error) {
  return error instanceof ApiError && [0, 502, 504].includes(error.status);
}
