// Public Node.js libraries as their manuals use them, with another base URL. Prints what they returned.
const assert = require("assert");
const dns = require("dns");

// The edge is named by its address, so a library that looks up a name is on its way to its default host.
dns.lookup = (host) => assert.fail(`${host} must not be contacted`);
const given = JSON.parse(process.argv[2]);

async function until(read, isFinal) {
  for (;;) {
    const state = await read();
    if (isFinal(state)) return state;
    await new Promise((wake) => setTimeout(wake, 20));
  }
}

async function daraja({ url, keyId, secret, paybill, till, phones, callback, receipt }) {
  const Mpesa = require("mpesa-node");
  const mpesa = new Mpesa({
    consumerKey: keyId, consumerSecret: secret, shortCode: paybill, initiatorName: "shop", securityCredential: "any",
    lipaNaMpesaShortCode: paybill, lipaNaMpesaShortPass: "any", certPath: require.resolve("mpesa-node/keys/sandbox-cert.cer"),
  });
  mpesa.baseURL = url;
  const push = (await mpesa.lipaNaMpesaOnline(phones.pays, 20, `${callback}/push`, "order-2")).data;
  const query = await until(() => mpesa.lipaNaMpesaQuery(push.CheckoutRequestID), ({ data }) => data.ResultCode !== "4999");
  const payOut = async () => (await mpesa.b2c(paybill, phones.pays, 70, callback, `${callback}/b2c`)).data;
  assert.deepStrictEqual(await payOut(), await payOut());
  await mpesa.b2b(paybill, till, 30, callback, `${callback}/b2b`);
  await mpesa.accountBalance(paybill, 4, callback, `${callback}/balance`);
  await mpesa.transactionStatus(receipt, paybill, 4, callback, `${callback}/status`);
  await mpesa.reversal(receipt, 50, callback, `${callback}/reversal`);
  await mpesa.c2bRegister(`${callback}/confirm`, `${callback}/validate`);
  await mpesa.c2bSimulate(phones.pays, 10, "meter-7");
  return query.data.ResultCode;
}

async function mtn({ url, secret, phones }) {
  const momo = require("mtn-momo").create({ callbackHost: "127.0.0.1", baseUrl: url });
  const users = momo.Users({ primaryKey: secret });
  const userId = await users.create("127.0.0.1");
  const user = { userId, userSecret: (await users.login(userId)).apiKey, primaryKey: secret };
  const collections = momo.Collections(user), disbursements = momo.Disbursements(user);
  const party = (partyId) => ({ partyIdType: "MSISDN", partyId });
  const end = (product, id) => until(() => product.getTransaction(id), ({ status }) => status !== "PENDING")
    .then(({ status }) => status, (error) => error.name);
  const returned = [];
  for (const phone of [phones.pays, phones.cancels, phones.wrong_pin, phones.too_little_money]) {
    returned.push(await end(collections, await collections.requestToPay({ amount: "50", currency: "EUR", payer: party(phone) })));
  }
  returned.push(await end(disbursements, await disbursements.transfer({ amount: "20", currency: "KES", payee: party(phones.pays) })));
  returned.push((await collections.getBalance()).availableBalance);
  return [...returned, await collections.isPayerActive(phones.pays), await disbursements.isPayerActive("254799999999")];
}

({ daraja, mtn })[given.dialect](given).then(
  (returned) => console.log(JSON.stringify(returned)),
  (error) => { console.error(error.stack, error.response?.data); process.exit(1); },
);
