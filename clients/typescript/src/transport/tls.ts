/** Reads the certificates, and makes sure that credentials travel only on safe connections. */

import { X509Certificate } from "node:crypto";
import { isIPv4 } from "node:net";
import { createSecureContext, type SecureContext } from "node:tls";

import { ConfigError, messageOf } from "../base/errors.js";
import { type Endpoint, readCredential, type Settings } from "../base/settings.js";

/** Throws a `ConfigError` if the credentials are unusable, or would be sent in clear text. */
export function checkCredentials(settings: Settings): void {
  const { endpoints, files } = settings;
  if (endpoints.length === 0) return;
  const problem = "needs an encrypted connection: set BRAMA_CA, or use https://";
  if (settings.readToken() && !endpoints.every(keepsSecrets)) throw new ConfigError(`a token ${problem}`);
  if (endpoints.some((endpoint) => endpoint.tls)) readTls(settings);
  else if (files.cert) throw new ConfigError(`a certificate ${problem}`);
}

/** Reads the PEM files again. Throws a `ConfigError` if they are unusable. */
export function readTls({ files }: Settings): SecureContext {
  const paths = [files.ca, files.cert, files.key ?? files.cert];
  const [ca, cert, key] = paths.map((path) => path && readCredential(path));
  try {
    // `createSecureContext` accepts any text as a CA.
    if (ca !== undefined) new X509Certificate(ca);
    return createSecureContext({ ca, cert, key });
  } catch (cause) {
    const names = [...new Set(paths.filter(Boolean))].join(", ");
    throw new ConfigError(`cannot use the PEM files ${names}: ${messageOf(cause)}`, { cause });
  }
}

function keepsSecrets({ host, tls }: Endpoint): boolean {
  return tls || host === "localhost" || host === "::1" || (isIPv4(host) && host.startsWith("127."));
}
