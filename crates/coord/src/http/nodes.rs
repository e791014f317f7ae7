//! Data nodes over HTTP.

use api::admin::NodeInfo;
use api::endpoints::requests::{
    Detail, NodeClass, NodeDomain, NodeDrain, NodeLoss, NodeMove, Nothing, WhichNode,
};
use api::endpoints::responses::{
    Added, ListedNode, Lost, NodeAdded, NodeList, NodeRemoved, Removed,
};
use api::{AdminError, endpoints};
use domain::registry::NodeLabels;

use super::routing::{Outcome, Routes, Shared, required};

/// Adds the routes about nodes, in our format and in that of the Go version.
pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .serve(&endpoints::NODES, list)
        .serve(&endpoints::ADD_NODE, add)
        .serve(&endpoints::REMOVE_NODE, remove)
        .serve(&endpoints::SET_CLASS, set_class)
        .serve(&endpoints::LABEL_NODE, label)
        .serve(&endpoints::REPLACE_NODE, replace)
        .serve(&endpoints::MOVE_NODE, relocate)
        .serve(&endpoints::DRAIN_NODE, drain)
        .serve(&endpoints::LOSE_NODE, lose)
        .serve(&endpoints::GO_NODES, go_list)
        .serve(&endpoints::GO_ADD_NODE, go_add)
        .serve(&endpoints::GO_REMOVE_NODE, go_remove)
        .serve(&endpoints::GO_SET_CLASS, set_class)
        .serve(&endpoints::GO_SET_DOMAIN, set_domain)
}

async fn list(admin: Shared, _: Nothing, _: Nothing) -> Outcome<NodeList> {
    let nodes = admin.status().await?.nodes;
    let dns = nodes.iter().map(|node| node.addr.clone()).collect();
    Ok(NodeList { dns, nodes })
}

async fn add(admin: Shared, _: Nothing, which: WhichNode) -> Outcome<NodeAdded> {
    Ok(NodeAdded {
        node: admin.add_node(required("addr", &which.addr)?).await?,
        action: "add".into(),
        dns: list(admin, Nothing {}, Nothing {}).await?.dns,
    })
}

async fn remove(admin: Shared, which: WhichNode, _: Nothing) -> Outcome<NodeRemoved> {
    admin.remove_node(required("addr", &which.addr)?).await?;
    Ok(NodeRemoved {
        action: "remove".into(),
        addr: which.addr,
        dns: list(admin, Nothing {}, Nothing {}).await?.dns,
    })
}

async fn set_class(admin: Shared, asked: NodeClass, _: Nothing) -> Outcome<NodeClass> {
    let labels = NodeLabels {
        class: Some(asked.class.clone()),
        ..NodeLabels::default()
    };
    admin
        .label_node(required("addr", &asked.addr)?, &labels)
        .await?;
    Ok(asked)
}

async fn set_domain(admin: Shared, asked: NodeDomain, _: Nothing) -> Outcome<NodeDomain> {
    let labels = NodeLabels {
        domain: Some(asked.domain.clone()),
        ..NodeLabels::default()
    };
    admin
        .label_node(required("addr", &asked.addr)?, &labels)
        .await?;
    Ok(asked)
}

async fn label(admin: Shared, which: WhichNode, labels: NodeLabels) -> Outcome<NodeInfo> {
    admin
        .label_node(required("addr", &which.addr)?, &labels)
        .await
}

async fn replace(admin: Shared, _: Nothing, which: WhichNode) -> Outcome<NodeInfo> {
    admin.replace_node(required("addr", &which.addr)?).await
}

async fn relocate(admin: Shared, _: Nothing, asked: NodeMove) -> Outcome<NodeInfo> {
    let to = required("to: where the node is now", &asked.to)?;
    admin.move_node(required("addr", &asked.addr)?, to).await
}

async fn drain(admin: Shared, _: Nothing, asked: NodeDrain) -> Outcome<NodeInfo> {
    admin.drain_node(&asked.addr, asked.drain).await
}

async fn lose(admin: Shared, _: Nothing, asked: NodeLoss) -> Outcome<Lost> {
    admin
        .lose_node(required("addr", &asked.addr)?, asked.force)
        .await?;
    Ok(Lost { lost: asked.addr })
}

async fn go_list(admin: Shared, form: Detail, _: Nothing) -> Outcome<Vec<ListedNode>> {
    let mut nodes = admin.status().await?.nodes;
    nodes.sort_by(|a, b| a.addr.cmp(&b.addr));
    let listed = |NodeInfo { addr, domain, .. }| {
        if form.detailed == "1" {
            ListedNode::Detailed(NodeDomain { addr, domain })
        } else {
            ListedNode::Address(addr)
        }
    };
    Ok(nodes.into_iter().map(listed).collect())
}

async fn go_add(admin: Shared, which: WhichNode, _: Nothing) -> Outcome<Added> {
    admin.add_node(required("addr", &which.addr)?).await?;
    Ok(Added { added: which.addr })
}

async fn go_remove(admin: Shared, which: WhichNode, _: Nothing) -> Outcome<Removed> {
    match admin.remove_node(required("addr", &which.addr)?).await {
        Ok(()) | Err(AdminError::NotFound(_)) => Ok(Removed {
            removed: which.addr,
        }),
        Err(error) => Err(error),
    }
}
