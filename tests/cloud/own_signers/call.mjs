// Sends one request with aws4fetch or aws4, and prints the response's body.
//   node call.mjs LIBRARY SERVICE HEADERS_AS_JSON BODY
import { createRequire } from "node:module";

const [library, service, headersAsJson, body] = process.argv.slice(2);
const env = process.env;
const loaded = createRequire(import.meta.url)(library);
const request = { method: "POST", headers: JSON.parse(headersAsJson), body };
const scope = { service, region: env.AWS_DEFAULT_REGION };
const keys = { accessKeyId: env.AWS_ACCESS_KEY_ID, secretAccessKey: env.AWS_SECRET_ACCESS_KEY, sessionToken: env.AWS_SESSION_TOKEN };
const url = new URL(env.AWS_ENDPOINT_URL);

const response = await (library === "aws4fetch"
  ? new loaded.AwsClient({ ...keys, ...scope, retries: 0 }).fetch(url, request)
  : fetch(url, loaded.sign({ ...request, ...scope, host: url.host, path: "/" }, keys)));
console.log(await response.text());
