//! Details for operators over HTTP.

use api::endpoints::requests::Nothing;
use api::endpoints::responses::Counts;
use api::insight::PAGE_EVENTS;
use api::{AdminError, endpoints};
use axum::extract::{RawQuery, State};
use axum::response::Response;
use domain::record::ObjectName;
use domain::{BucketName, ObjectKey};
use percent_encoding::percent_decode_str;

use super::routing::{Outcome, Routes, Shared, render};

/// Adds the routes.
pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .serve(&endpoints::STATUS, |admin, _, _| async move {
            admin.status().await
        })
        .serve(&endpoints::HEARTBEAT, |admin, _, _| async move {
            admin.heartbeat().await
        })
        .serve(
            &endpoints::ROLE,
            |admin, _, _| async move { admin.role().await },
        )
        .serve(&endpoints::EVENTS, |admin, page, _| async move {
            admin
                .events(page.after, page.limit.unwrap_or(PAGE_EVENTS))
                .await
        })
        .serve(&endpoints::META_INFO, counts)
        .raw(&endpoints::OBJECT.route, object)
}

async fn counts(admin: Shared, _: Nothing, _: Nothing) -> Outcome<Counts> {
    let info = admin.meta_info().await?;
    Ok(Counts {
        ec_objects: None,
        chunk_count: info.chunks,
        stripe_count: info.stripes,
        shard_count: info.shards,
        dns: info.nodes,
        runtime_dns: info.nodes,
        bbolt_size_bytes: info.file_bytes,
        info,
    })
}

async fn object(State(admin): State<Shared>, RawQuery(query): RawQuery) -> Response {
    let object = async {
        let name = parse_name(&query.unwrap_or_default()).map_err(AdminError::Invalid)?;
        admin.inspect(&name).await
    };
    render(object.await)
}

/// Parses `bucket=…&key=…`. The values are percent-decoded once.
fn parse_name(query: &str) -> Result<ObjectName, String> {
    let find = |name: &str| {
        let value = query
            .split('&')
            .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        let value =
            value.ok_or_else(|| format!("missing {name}; expected ?bucket=BUCKET&key=KEY"))?;
        Ok::<Vec<u8>, String>(percent_decode_str(value).collect())
    };
    let bucket =
        String::from_utf8(find("bucket")?).map_err(|_| "a bucket's name is text".to_string())?;
    let bucket = BucketName::parse(&bucket).map_err(|error| error.to_string())?;
    let key = ObjectKey::parse(&find("key")?).map_err(|error| error.to_string())?;
    Ok(ObjectName { bucket, key })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_decoded_once() {
        let name = parse_name("bucket=b&key=a%2Fb%2525%00").expect("a name");
        assert_eq!(
            (name.bucket.as_str(), name.key.as_bytes()),
            ("b", &b"a/b%25\0"[..])
        );
        for bad in [
            "",
            "bucket=b",
            "key=k",
            "bucket=%ff&key=k",
            "bucket=a/b&key=k",
            "bucket=b&key=",
        ] {
            assert!(parse_name(bad).is_err(), "{bad}");
        }
    }
}
