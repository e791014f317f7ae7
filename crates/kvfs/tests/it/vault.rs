//! What a server says about a master key that Vault wraps. `servers::vault` has a real Vault.

use std::os::unix::fs::PermissionsExt;

use anyhow::Result;
use harness::Servers;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpListener;

/// The response to `decrypt`.
const RESPONSE: &str = "HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n\
    {\"data\":{\"plaintext\":\"M2Y5YzFlN2E1YjJkNDhjNmEwZTRmOGIxN2QzYzlhNTI=\"}}";

#[tokio::test]
async fn server_names_vault_while_it_waits_and_no_key_file_afterwards() -> Result<()> {
    let vault = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}/v1/transit/keys/kvfs", vault.local_addr()?);
    let mut servers = Servers::new(1, 1)?;
    let server = &mut servers[0];
    for (setting, file) in [
        ("KVFS_VAULT_TOKEN_FILE", "token"),
        ("KVFS_WRAPPED_KEY_FILE", "wrapped"),
    ] {
        let path = server.dir.join(file);
        std::fs::write(&path, "vault:v1:abc")?;
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600))?;
        server.set(setting, file);
    }
    server.set("KVFS_VAULT_KEY_URL", &url).spawn()?;

    let (mut connection, _) = vault.accept().await?;
    let (_, reason) = server.probe("/readyz").await?;
    assert!(reason.contains("Vault"), "{reason}");

    connection.readable().await?;
    connection.write_all(RESPONSE.as_bytes()).await?;
    connection.shutdown().await?;
    server.until_ready().await?;
    server.kvfs(&["kms", "create", "first"]).await?;
    let status = String::from_utf8(server.run(&["status", "--verbose"]).await?.stdout)?;
    assert!(status.contains("with the master key;"), "{status}");
    Ok(())
}
