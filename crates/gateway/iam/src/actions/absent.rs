//! Handles requests for the kinds of credentials that kvfs users cannot have: passwords, MFA
//! devices, SSH keys, signing certificates, and credentials for other services.
//!
//! OpenTofu and Ansible list all of these before they delete a user, so the lists exist and are
//! empty. The actions that would create such credentials do not exist.

use s3_wire::xml::XmlWriter;

use crate::request::{Request, Rows, missing};

/// Responds with an empty list in the XML element `name`, if the user exists.
pub(crate) fn list(request: &Request<'_>, name: &str, xml: &mut XmlWriter) -> Rows {
    request.user_or_self()?;
    request.page(xml, std::iter::empty::<(String, ())>())?;
    xml.element(name, |_| {});
    Ok(Vec::new())
}

pub(crate) fn list_service_credentials(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    // Mark the filters as read, so that they are accepted. They cannot change an empty list.
    request.parameters.raw("ServiceName");
    request.parameters.flag("AllUsers")?;
    list(request, "ServiceSpecificCredentials", xml)
}

pub(crate) fn list_virtual_devices(request: &Request<'_>, xml: &mut XmlWriter) -> Rows {
    let filters = ["Assigned", "Unassigned", "Any"];
    request.parameters.choice("AssignmentStatus", &filters)?;
    request.page(xml, std::iter::empty::<(String, ())>())?;
    xml.element("VirtualMFADevices", |_| {});
    Ok(Vec::new())
}

/// Responds to a read or a removal of a user's password.
pub(crate) fn login_profile(request: &Request<'_>, _: &mut XmlWriter) -> Rows {
    let user = request.user_or_self()?;
    let name = user.map_or(request.account_name(), |user| &user.entity.name);
    Err(missing("login profile of", name))
}
