"""The workloads of a platform run. A product's workload has the name of the product's folder."""

from tests.simulation.platform.workloads import (
    between_people,
    bulk,
    business_payments,
    core,
    overdraft,
    rails,
    savings,
    standing_orders,
)

WORKLOADS = {
    "payments": core.Payments,
    "operators": core.Operators,
    "fraud_review": core.FraudReview,
    "bulk": bulk.Bulk,
    "business_payments": business_payments.BusinessPayments,
    "overdraft": overdraft.Overdraft,
    "pay_requests": between_people.PayRequests,
    "rails": rails.Rails,
    "reversals": between_people.Reversals,
    "savings": savings.Savings,
    "standing_orders": standing_orders.StandingOrders,
    "vouchers": between_people.Vouchers,
}
