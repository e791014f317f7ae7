//! Repairs over HTTP.

use api::endpoints;

use super::routing::Routes;

/// Adds the routes.
pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .serve(&endpoints::REPAIRS, |admin, _, _| async move {
            Ok(admin.status().await?.data)
        })
        .serve(&endpoints::CHANGE_REPAIRS, |admin, _, change| async move {
            admin.change_repairs(&change).await
        })
        .serve(&endpoints::PLAN_REPAIRS, |admin, _, what_if| async move {
            admin.plan_repairs(&what_if.unwrap_or_default()).await
        })
        .serve(&endpoints::RUN_REPAIRS, |admin, most, _| async move {
            admin.run_repairs(most.max).await
        })
        .serve(&endpoints::CHECK_DATA, |admin, _, _| async move {
            admin.check_data().await
        })
        .serve(&endpoints::COLLECT_GARBAGE, |admin, _, _| async move {
            admin.collect_garbage().await
        })
}
