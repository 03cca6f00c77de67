// The table of pages. A page's module is loaded when it is first shown; its default export gets the path's variables.
import { decodeSegment } from "./ui/location.js";

/** The entries of the navigation. key: follows "g" as a shortcut. icon: an SVG path in a square of 16. */
export const SECTIONS = [
  { href: "/", label: "Overview", key: "o", icon: "M1.5 8h3l2-5 3 10 2-5h3" },
  { href: "/topics", label: "Topics", key: "t", heading: "Data", icon: "M2 4h12M2 8h12M2 12h7" },
  { href: "/groups", label: "Groups", key: "g", icon: "M2 8h4M6 8l3-4.5h5M6 8l3 4.5h5M6 8h8" },
  { href: "/retries", label: "Retries", key: "r", icon: "M13.5 8a5.5 5.5 0 1 1-1.8-4.1M12.5 1.5v3h-3" },
  { href: "/dead-letters", label: "Dead letters", key: "d", icon: "M2 3.5h12v9H2zM2 4l6 5 6-5" },
  { href: "/brokers", label: "Nodes", key: "n", heading: "Cluster", icon: "M2 2.5h12v4.5H2zM2 9h12v4.5H2zM4.5 4.75h.1M4.5 11.25h.1" },
  { href: "/quorum", label: "Quorum", key: "q", icon: "M8 2.5L2 13h12zM8 9.3v.1" },
  { href: "/failovers", label: "Failovers", key: "f", icon: "M2 5h11M10.5 2.5L13 5l-2.5 2.5M14 11H3M5.5 8.5L3 11l2.5 2.5" },
  { href: "/clients", label: "Clients", key: "c", icon: "M2 3h12v8H2zM6 13.5h4" },
  { href: "/lab", label: "Lab", key: "l", icon: "M5.5 2h5M6.5 2v4.5L2.8 13.5h10.4L9.5 6.5V2M4.7 10h6.6" },
];

const MODULES = [
  [/^\/$/, "overview"],
  [/^\/(topics|groups|retries|brokers|quorum|failovers|clients|lab)$/],
  [/^\/dead-letters$/, "dead_letters"],
  [/^\/topics\/(?<topic>[^/]+)$/, "topic"],
  [/^\/topics\/(?<topic>[^/]+)\/messages$/, "messages"],
  [/^\/topics\/(?<topic>[^/]+)\/scheduled$/, "scheduled"],
  [/^\/topics\/(?<topic>[^/]+)\/settings$/, "topic_settings"],
  [/^\/topics\/(?<topic>[^/]+)\/trace$/, "trace"],
  [/^\/groups\/(?<group>[^/]+)$/, "group"],
];

/** Returns the page for a path as `{View, variables}`, or null. Throws if its module cannot be loaded. */
export async function loadPage(pathname) {
  for (const [pattern, name] of MODULES) {
    const match = pattern.exec(pathname);
    if (!match) continue;
    const variables = Object.entries(match.groups ?? {}).map(([key, value]) => [key, decodeSegment(value)]);
    return { View: (await import(`./pages/${name ?? match[1]}.js`)).default, variables: Object.fromEntries(variables) };
  }
  return null;
}
