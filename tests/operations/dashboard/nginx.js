// nginx in front of a cluster, with Basic authentication and the sub-path /brama/.

import { spawn } from "node:child_process";
import { writeFile } from "node:fs/promises";
import { join } from "node:path";

export const USER = { username: "ops", password: "secret" };

/**
 * Starts nginx. It sends requests to the nodes in turn.
 * @param {string} folder Of `brama init`.
 * @param {number} port
 * @param {number[]} nodes Their ports.
 */
export async function startNginx(folder, port, nodes) {
  const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path tmp;`);
  const config = `
    daemon off; master_process off; pid nginx.pid; events {}
    http {
      access_log off; ${temporary.join(" ")}
      upstream nodes { ${nodes.map((node) => `server 127.0.0.1:${node};`).join(" ")} }
      server {
        listen 127.0.0.1:${port} ssl; ssl_certificate node1.crt; ssl_certificate_key node1.key;
        location / { return 404; }
        location /brama/ {
          auth_basic operators; auth_basic_user_file users;
          proxy_pass https://nodes/; proxy_http_version 1.1; proxy_set_header Host $http_host;
          proxy_ssl_protocols TLSv1.2 TLSv1.3;
        }
      }
    }`;
  await writeFile(join(folder, "users"), `${USER.username}:{PLAIN}${USER.password}\n`);
  await writeFile(join(folder, "nginx.conf"), config);
  return spawn(process.env.NGINX_BIN ?? "nginx", ["-p", folder, "-e", "nginx.log", "-c", "nginx.conf"], { stdio: "inherit" });
}
