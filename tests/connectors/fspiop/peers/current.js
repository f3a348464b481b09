// A provider on the library with which sdk-scheme-adapter 24 builds, signs and checks its messages, and with that
// release's defaults: FSPIOP 2.0, ULIDs, ILP version 1 and unsigned party results.
// GET /pay/NUMBER makes it pay a customer.
const fs = require("fs");
const http = require("http");
const { EventEmitter, once } = require("events");
const { Ilp, Jws, Logger, MojaloopRequests } = require("@mojaloop/sdk-standard-components");
const { ulid } = require("ulidx");
const Ajv = require("ajv");
const yaml = require("js-yaml");

const [port, theirPort] = process.argv.slice(2);
const logger = Logger.loggerFactory({ context: "peer" });
const version = { contentVersion: "2.0", acceptVersion: "2" };
const requests = new MojaloopRequests({
  logger, dfspId: "peer", peerEndpoint: `127.0.0.1:${theirPort}`, tls: {}, jwsSign: true, jwsSignPutParties: false,
  jwsSigningKey: fs.readFileSync("peer.key"), resourceVersions: { parties: version, quotes: version, transfers: version },
});
const validator = new Jws.validator({ logger, validationKeys: { ours: fs.readFileSync("ours.pem") } });
const ilp = Ilp.ilpFactory("v1", { secret: "secret", logger });
const callbacks = new EventEmitter();
const time = (laterMs = 0) => new Date(Date.now() + laterMs).toISOString();
const partyOf = (number) => ({ partyIdInfo: { partyIdType: "MSISDN", partyIdentifier: number, fspId: "peer" } });
const ask = async (path, request) => (await Promise.all([once(callbacks, path), request]))[0][0];
const apiFile = `${process.env.NODE_PATH}/@mojaloop/api-snippets/docs/fspiop-rest-v2.0-openapi3-snippets.yaml`;
const { paths, components } = yaml.load(fs.readFileSync(apiFile));
const ajv = new Ajv({ strict: false }).addSchema({ components }, "api");

// The adapter validates every body against version 2.0, whichever version the message names.
function checkSchema(method, url, body) {
  const [, resource, ...parameters] = url.split("/");
  const operation = paths[`/${resource}${["", "/{ID}", "/{Type}/{ID}"][parameters.length]}`][method.toLowerCase()];
  const { $ref } = operation.requestBody.content["application/json"].schema;
  if (!ajv.validate(`api${$ref}`, body)) throw new Error(`${method} ${url}: ${ajv.errorsText()}`);
}

async function pay(number) {
  const [quoteId, id, amount] = [ulid(), ulid(), { amount: "250.5", currency: "KES" }];
  const { party } = await ask(`/parties/MSISDN/${number}`, requests.getParties("MSISDN", number));
  const { ilpPacket, condition } = await ask(`/quotes/${quoteId}`, requests.postQuotes({
    quoteId, transactionId: id, amountType: "SEND", amount, payee: party, payer: partyOf("254733000007"),
    transactionType: { scenario: "TRANSFER", initiator: "PAYER", initiatorType: "CONSUMER" },
  }, "ours"));
  const result = await ask(`/transfers/${id}`, requests.postTransfers({
    transferId: id, payerFsp: "peer", payeeFsp: "ours", amount, ilpPacket, condition, expiration: time(60000),
  }, "ours"));
  if (result.transferState === "RESERVED") {
    await requests.patchTransfers(id, { transferState: "COMMITTED", completedTimestamp: time() }, "ours");
  }
  const isValid = ilp.validateFulfil(result.fulfilment, condition) && ilp.getTransactionObject(ilpPacket).quoteId === quoteId;
  return isValid ? result.transferState : "invalid";
}

// Any error ends the process, and with it the test.
http.createServer(async (request, response) => {
  const { method, url, headers } = request;
  const [last, text] = [url.split("/").pop(), Buffer.concat(await request.toArray()).toString()];
  if (url.startsWith("/pay/")) return response.end(await pay(last));
  const body = text && JSON.parse(text);
  if (body) validator.validate({ headers, body });
  if (body) checkSchema(method, url, body);
  if (method === "PUT" && !headers["content-type"].endsWith("version=2.0")) throw new Error(headers["content-type"]);
  if (method === "PATCH") fs.appendFileSync("patches", body.transferState);
  response.writeHead(["GET", "POST"].includes(method) ? 202 : 200, { "content-length": 0 }).end();
  if (method === "GET") return requests.putParties("MSISDN", last, undefined, { party: partyOf(last) }, "ours");
  if (method !== "POST") return callbacks.emit(url, body);
  if (url === "/quotes") {
    const terms = { transferAmount: body.amount, expiration: time(60000) };
    const { ilpPacket, condition } = ilp.getQuoteResponseIlp(body, terms);
    return requests.putQuotes(body.quoteId, { ...terms, ilpPacket, condition }, "ours");
  }
  const result = { transferState: process.env.STATE, fulfilment: ilp.calculateFulfil(body.ilpPacket) };
  return requests.putTransfers(body.transferId, result, "ours");
}).listen(port, "127.0.0.1");
