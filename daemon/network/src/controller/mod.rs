//! The leader's controllers for Endpoints, EndpointSlices, load balancer statuses and `podCIDR`.

mod addresses;
mod endpoints;
mod slices;

use gaggle_sched::controller::Controller;

/// The leader's controllers for Services' endpoints and addresses.
pub fn controllers() -> Vec<Box<dyn Controller>> {
    vec![Box::new(endpoints::EndpointsController::default()), Box::new(addresses::AddressController)]
}
