//! Claims, templates and rules, and the admin calls that read, create and delete them. The
//! operator makes these calls for a custom resource, and an administrator for a command.

use super::link::request;
use crate::make;
use berth_proto::v1::admin_server::Admin;
use berth_proto::v1::claims_server::Claims;
use berth_proto::v1::facts_report::Report;
use berth_proto::v1::policies_server::Policies;
use berth_proto::v1::{self, DeclaredFact, DeclaredState, WorkloadFact};
use berthd_api::grpc::authorisation::Role;
use berthd_api_admin::AdminService;
use tonic::{Code, Status};

/// A row that a user wants in the ledger, in the form of the request that creates it.
#[derive(Clone, Debug, PartialEq)]
pub enum Resource {
    Claim(v1::CreateClaimRequest),
    Template(v1::SetClaimTemplateRequest),
    Rule(v1::SetPodNetworkingRequest),
}

/// An IPClaim, IPClaimTemplate or PodNetworking.
#[derive(Clone, Debug, PartialEq)]
pub struct CustomObject {
    pub resource: Resource,
    pub created_wall_ms: u64,
    pub state: DeclaredState,
    /// The addresses in the object's status.
    pub addresses: Vec<String>,
}

impl Resource {
    /// Returns the row's name within its namespace.
    fn name(&self) -> String {
        match self {
            Self::Claim(claim) if claim.key.is_empty() => claim.pod.clone(),
            Self::Claim(claim) => format!("key={}", claim.key),
            Self::Template(template) => template.name.clone(),
            Self::Rule(rule) => rule.name.clone(),
        }
    }

    fn full_name(&self) -> String {
        match self {
            Self::Rule(rule) => rule.name.clone(),
            _ => format!("{}/{}/{}", make::cluster(), make::namespace(), self.name()),
        }
    }

    /// Returns "KIND/NAME" of the custom resource that would declare this row.
    pub fn object_name(&self) -> String {
        match self {
            Self::Claim(claim) => format!("IPClaim/{}{}", claim.pod, claim.key),
            Self::Template(template) => format!("IPClaimTemplate/{}", template.name),
            Self::Rule(rule) => format!("PodNetworking/{}", rule.name),
        }
    }

    /// Returns the row's addresses, or `None` if the ledger has no such row.
    pub async fn get(
        &self,
        admin: &AdminService,
        role: Role,
    ) -> Result<Option<Vec<String>>, Status> {
        let (name, stale) = (self.full_name(), false);
        let addresses = match self {
            Self::Claim(_) => {
                let call = admin.get_claim(request(role, v1::GetClaimRequest { name, stale }));
                call.await.map(|claim| claim.into_inner().addresses)
            }
            Self::Template(_) => {
                let message = v1::GetClaimTemplateRequest { name, stale };
                let template = admin.get_claim_template(request(role, message)).await;
                template.map(|template| {
                    let slots = template.into_inner().slots.into_iter();
                    slots.flat_map(|slot| slot.addresses).collect()
                })
            }
            Self::Rule(_) => {
                let message = v1::GetPodNetworkingRequest { name, stale };
                let rule = admin.get_pod_networking(request(role, message)).await;
                rule.map(|_| Vec::new())
            }
        };
        match addresses {
            Err(status) if status.code() == Code::NotFound => Ok(None),
            addresses => addresses.map(Some),
        }
    }

    pub async fn create(self, admin: &AdminService, role: Role) -> Result<(), Status> {
        match self {
            Self::Claim(claim) => match admin.create_claim(request(role, claim)).await {
                // An administrator's deletion finds no claim in a reverted ledger, and the recovery
                // then brings the claim back. The oracle still checks its addresses.
                Err(status) if role == Role::Admin && status.code() == Code::AlreadyExists => {
                    Ok(())
                }
                created => created.map(drop),
            },
            Self::Template(template) => {
                let call = admin.set_claim_template(request(role, template));
                call.await.map(drop)
            }
            Self::Rule(rule) => {
                let call = admin.set_pod_networking(request(role, rule));
                call.await.map(drop)
            }
        }
    }

    /// Deletes the row. Succeeds if there is none.
    pub async fn delete(&self, admin: &AdminService, role: Role) -> Result<(), Status> {
        let (name, change) = (self.full_name(), None);
        let deleted = match self {
            Self::Claim(_) => {
                let message = v1::DeleteClaimRequest {
                    name,
                    ends_with_pod: role == Role::Operator,
                    ..Default::default()
                };
                admin.delete_claim(request(role, message)).await.map(drop)
            }
            Self::Template(_) => {
                let message = v1::DeleteClaimTemplateRequest { change, name };
                let call = admin.delete_claim_template(request(role, message));
                call.await.map(drop)
            }
            Self::Rule(_) => {
                let message = v1::DeletePodNetworkingRequest { change, name };
                let call = admin.delete_pod_networking(request(role, message));
                call.await.map(drop)
            }
        };
        match deleted {
            Err(status) if status.code() == Code::NotFound => Ok(()),
            deleted => deleted,
        }
    }
}

impl CustomObject {
    /// Returns the report that tells the servers about this object, or about its deletion.
    pub fn report(&self, is_gone: bool) -> Report {
        let mut fact = DeclaredFact {
            state: self.state.into(),
            created_wall_ms: self.created_wall_ms,
            ..DeclaredFact::default()
        };
        let mut namespace = make::namespace().to_string();
        match &self.resource {
            Resource::Claim(claim) => {
                fact.claim = self.resource.name();
                fact.addresses.clone_from(&claim.addresses);
            }
            Resource::Template(template) => fact.workload.clone_from(&template.workload),
            Resource::Rule(rule) => {
                fact.pod_selector.clone_from(&rule.pod_selector);
                namespace.clear();
            }
        }
        Report::Workload(WorkloadFact {
            namespace,
            name: self.resource.object_name(),
            gone: is_gone,
            declared: Some(fact),
            ..WorkloadFact::default()
        })
    }

    /// Makes the calls that the operator's controller makes for this object. Returns the object
    /// with its new status, or `None` once its deletion is complete.
    pub async fn reconcile(mut self, admin: &AdminService) -> Option<Self> {
        if self.state == DeclaredState::Terminating {
            let deleted = self.resource.delete(admin, Role::Operator).await;
            return deleted.is_err().then_some(self);
        }
        match self.apply(admin).await {
            Ok(addresses) => (self.state, self.addresses) = (DeclaredState::Applied, addresses),
            Err(status) if status.code() == Code::Unavailable => {}
            Err(_) => self.state = DeclaredState::Refused,
        }
        Some(self)
    }

    /// Creates the row if the ledger lacks it, and returns the row's addresses. A row that the
    /// ledger has lost is created with the addresses from the object's status.
    async fn apply(&self, admin: &AdminService) -> Result<Vec<String>, Status> {
        let role = Role::Operator;
        if let Some(addresses) = self.resource.get(admin, role).await? {
            return Ok(addresses);
        }
        let mut resource = self.resource.clone();
        let former = Some(self.addresses.clone()).filter(|former| !former.is_empty());
        match (&mut resource, former) {
            (Resource::Claim(claim), former) => {
                claim.declared_wall_ms = self.created_wall_ms;
                if let Some(former) = former {
                    claim.addresses = former;
                }
            }
            (Resource::Template(template), Some(addresses)) => {
                let with_former = v1::SetClaimTemplateRequest {
                    addresses,
                    ..template.clone()
                };
                Resource::Template(with_former).create(admin, role).await?;
            }
            _ => {}
        }
        resource.create(admin, role).await?;
        Ok(self.resource.get(admin, role).await?.unwrap_or_default())
    }
}
