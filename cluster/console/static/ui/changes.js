// Sends changes to topics and groups, which can succeed for some partitions and fail for others.
import { ApiError, request } from "./api.js";
import { plural } from "./format.js";

/** Returns the number of changed partitions. Throws ApiError if any was refused. */
export async function changePartitions(method, path, body) {
  const { changed, refused } = await request(method, path, body);
  if (!refused.length) return changed;
  throw new ApiError(`${plural(changed, "partition")} changed, ${refused.length} refused: ${refused[0]}`, 400);
}
