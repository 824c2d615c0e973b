// The time range of the address: `last=15m`, or `from` and `to` in seconds since 1970.
import { addressWith, go, parameters } from "./route.js";

/** Seconds and label. @type {Record<string, [number, string]>} */
export const PRESETS = {
  "5m": [300, "Last 5 minutes"],
  "15m": [900, "Last 15 minutes"],
  "1h": [3600, "Last hour"],
  "6h": [21600, "Last 6 hours"],
  "24h": [86400, "Last 24 hours"],
  "3d": [259200, "Last 3 days"],
  "8d": [691200, "Last 8 days"],
};

/** An address with a range that makes no sense has the default. @returns {TimeRange} */
export function currentRange() {
  const { last, from, to } = parameters();
  if (/^\d{1,10}$/.test(from) && /^\d{1,10}$/.test(to) && Number(from) < Number(to)) {
    return { isLive: false, seconds: Number(to) - Number(from), query: { from, to } };
  }
  const preset = Object.hasOwn(PRESETS, last) ? last : "1h";
  return { isLive: true, seconds: PRESETS[preset][0], query: { last: preset } };
}

/** The parameters for the time between two moments in milliseconds. @param {number} from @param {number} to */
export function between(from, to) {
  return { last: "", from: Math.floor(from / 1000), to: Math.ceil(to / 1000) };
}

/** Show the same view for another range. @param {import("./api.js").Parameters} range */
export function setRange(range) {
  go(addressWith({ last: "", from: "", to: "", ...range }));
}
